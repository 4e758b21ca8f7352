/**
 * A view of the node for one principal: the same interface, with an authorization check before each call.
 *
 * Rights are looked up for every call, and for every record, key or message that is delivered. A revoked right
 * therefore takes effect at once, even in the middle of a stream.
 */

import type { Reply } from '../commands/command.ts'
import { checkDatabase } from '../commands/shared/databases.ts'
import { RoundhouseError } from '../errors.ts'
import { type Bytes, fromLatin1, quote, toLatin1 } from '../lib/bytes.ts'
import { defaultStream } from '../metadata/streams.ts'
import {
  type Call,
  type CallResult,
  type CopyService,
  changedCall,
  type PeerService,
  type Service,
  type StreamService,
} from '../node/ports.ts'
import { executeOnNode } from '../node/pubsub/commands.ts'
import { notifiedKey } from '../node/pubsub/key-notifications.ts'
import type { ChannelService, Subscriber } from '../node/pubsub/ports.ts'
import type {
  GeoWatchService,
  OpenWatch,
  WatchOptions,
  WatchResult,
  WatchService,
} from '../node/watch/ports.ts'
import { flushPermitted, usedDatabasesOf } from './databases.ts'
import type { Guard } from './guard.ts'
import { guardedEventLog } from './guarded-event-log.ts'
import { guardedPartitionWatch } from './guarded-partition-watch.ts'
import { visibleSlowCalls } from './guarded-slow-calls.ts'
import { guardedTracking } from './guarded-tracking.ts'
import { type CommandNeeds, firstKeyActions, needsOf } from './rules/needs.ts'
import { type Action, keyObject, objectOf, type Rights } from './rules/rights.ts'
import { scriptAccess } from './script-access.ts'

export function guardedService(service: Service, guard: Guard): Service {
  const denial = (action: string, object: string): RoundhouseError => {
    const error = new RoundhouseError('DENIED', {
      who: guard.caller,
      what: `${action} ${object === 'cluster' ? object : quote(fromLatin1(object)).slice(1, -1)}`,
      needed: 'the rules of this cluster do not allow it',
    })
    guard.onDenied(error)
    return error
  }
  const deny = (action: string, object: string): never => {
    throw denial(action, object)
  }
  const auditObject = guard.auditStream === null ? null : objectOf('stream', guard.auditStream)
  const authorize = (action: Action, object: string) => {
    if (!guard.rights().may(action, object)) deny(action, object)
  }
  /** An administrator may see the cluster's state without `read`, as principal.ts allows for the status. */
  const authorizeStatus = () => {
    if (!guard.rights().may('admin', 'cluster')) authorize('read', 'cluster')
  }
  /** Only nodes may append to the audit stream, whatever rights a caller has. */
  const authorizeAppend = (action: Action, object: string) => {
    if (object === auditObject) deny('produce', object)
    authorize(action, object)
  }
  const administer: Administer = async (description, object, run) => {
    authorize('admin', object)
    return noted(guard, description, run())
  }
  const denyPeer = (description: string): never => rejectPeer(guard, description)
  const streams = guardedStreams(service.streams, { authorize, authorizeAppend, administer }, guard)

  const authorizeAll = (found: CommandNeeds | null, database: number): void => {
    switch (found?.kind) {
      case undefined:
      case 'names':
      case 'script':
        // Checked even for an invalid command, so that an unauthenticated caller learns nothing.
        guard.rights()
        return
      case 'objects':
        guard.rights()
        // The only streams among these objects are the targets of fences.
        for (const { action, object } of found.needs) authorizeAppend(action, object)
        return
      case 'several':
        for (const { command, args } of found.operations) {
          const needs = needsOf(command, args, database)
          // Neither kind is valid inside an atomic entry, but that is checked only later.
          if (needs?.kind === 'several' || needs?.kind === 'names')
            authorize('write', keyObject(database, '*'))
          else authorizeAll(needs, database)
        }
        return
      case 'stream': {
        const check = found.isAppend ? authorizeAppend : authorize
        check(found.action, streamObject(found.stream))
        return
      }
      case 'group': {
        const { streams: ids, extent } = found.need
        for (const id of ids) authorize('consume', streamObject(id))
        if (extent === 'all') authorize('consume', 'stream:*')
        const rights = guard.rights()
        const mayAny = () =>
          service.streams.list().some(({ name }) => rights.may('consume', objectOf('stream', name)))
        if (extent === 'any' && !rights.may('consume', 'stream:*') && !mayAny()) deny('consume', 'stream:*')
      }
    }
  }
  /** An unknown ID may belong to a deleted stream, so it requires the right on all streams. */
  const streamObject = (id: number) => {
    const found = service.streams.known(id)
    return found === undefined ? 'stream:*' : objectOf('stream', found.name)
  }

  /** Makes the checks that every call needs. Returns true if they suffice, because only the first key needs rights. */
  const authorizeFirstKey = (call: Call): boolean => {
    const { database = 0 } = call
    if (call.hops > 0 || call.shard !== null || call.isChecked === true) denyPeer('forward calls')
    if (database !== 0) checkDatabase(database)
    const known = firstKeyActions(call.command, call.args)
    if (known === undefined) return false
    const rights = guard.rights()
    const key = call.args[0]!
    for (const action of known)
      if (!rights.mayOnKey(action, key, database)) deny(action, keyObject(database, key))
    return true
  }

  const guarded: Service = {
    nodeId: service.nodeId,
    submit: (call, receiver) => authorizeFirstKey(call) && service.submit?.(call, receiver) === true,
    execute(call: Call): Promise<CallResult> {
      const { database = 0 } = call
      let needs: CommandNeeds | null
      try {
        if (authorizeFirstKey(call)) return service.execute(call)
        needs = needsOf(call.command, call.args, database)
        authorizeAll(needs, database)
        // These commands run on the guarded ports, which authorize each of their steps.
        const onNode = executeOnNode(guarded, call)
        if (onNode !== null) return onNode
        // Without `access`, a script may do everything, so every call that can contain one gets it.
        if (needs?.kind === 'script' || needs?.kind === 'several')
          return service.execute(
            changedCall(call, { access: scriptAccess(guard.rights(), database, denial) }),
          )
      } catch (error) {
        return Promise.reject(error)
      }
      const isFlushAll = isFlush(needs) && call.command.toUpperCase() === 'FLUSHALL'
      const result = isFlushAll ? flushPermitted(service, call, guard.rights(), deny) : service.execute(call)
      if (isFlush(needs)) return noted(guard, call.command.toUpperCase(), result)
      if (needs?.kind !== 'names') return result
      return result.then(found => ({
        ...found,
        reply: readableOf(found.reply, needs.of, database, guard.rights()),
      }))
    },
    heartbeat: () => denyPeer('speak as a peer'),
    readChunk: () => denyPeer('read snapshots'),
    status() {
      guard.rights()
      return service.status()
    },
    stats() {
      guard.rights()
      return service.stats()
    },
    async slowCalls(query) {
      authorizeStatus()
      return visibleSlowCalls(await service.slowCalls(query), guard.rights())
    },
    async checkStop(node) {
      guard.rights()
      return service.checkStop(node)
    },
    isHealthy: () => service.isHealthy(),
    isServing: () => service.isServing(),
    announceTermination: () => denyPeer('announce a termination'),
    leave: (node, ...args) => administer(`leave ${node}`, 'cluster', () => service.leave(node, ...args)),
    replace: (dead, replacement) =>
      administer(`replace ${dead} ${replacement}`, 'cluster', () => service.replace(dead, replacement)),
    verify: shard => administer(`verify ${shard}`, 'cluster', () => service.verify(shard)),
    async rebalance(action) {
      if (action !== 'show')
        return administer(`rebalance ${action}`, 'cluster', () => service.rebalance(action))
      authorizeStatus()
      return service.rebalance(action)
    },
    placement: {
      async catchUp() {
        authorizeStatus()
        return service.placement.catchUp()
      },
      async preview(change) {
        authorizeStatus()
        return service.placement.preview(change)
      },
      setFactor: request =>
        administer(`replication-factor ${request.factor}`, 'cluster', () =>
          service.placement.setFactor(request),
        ),
      move(request) {
        const { shard, role, from, to } = request
        const description = `move ${role} of shard ${shard}${from === null ? '' : ` from ${from}`} to ${to}`
        return administer(description, 'cluster', () => service.placement.move(request))
      },
      unpin: shard =>
        administer(shard === null ? 'unpin all shards' : `unpin shard ${shard}`, 'cluster', () =>
          service.placement.unpin(shard),
        ),
    },
    eventLog: guardedEventLog(service.eventLog, { authorize, authorizeStatus }, guard),
    metrics: {
      async of(...args) {
        authorizeStatus()
        return service.metrics.of(...args)
      },
      ring() {
        authorizeStatus()
        return service.metrics.ring()
      },
      async report(job) {
        authorize('admin', 'cluster')
        return service.metrics.report(job)
      },
    },
    streams,
    watches: guardedWatches(service.watches, authorize, guard),
    geoWatches: guardedGeoWatches(service.geoWatches, authorize),
    channels: guardedChannels(service.channels, authorize, guard),
    keyNotifications: service.keyNotifications,
    tracking: guardedTracking(service.tracking, guard),
    // A waiter reads and pops through its own guarded calls.
    pops: service.pops,
    scanCursors: {
      encode: (scan, position) => service.scanCursors.encode(scan, position),
      async decode(scan, ...args) {
        if (scan.command === 'SCAN') guard.rights()
        else authorize('read', keyObject(scan.database ?? 0, scan.key))
        return service.scanCursors.decode(scan, ...args)
      },
    },
    replication: {
      async wait(...args) {
        guard.rights()
        return service.replication.wait(...args)
      },
    },
    copies: guardedCopies(service, authorize, guard),
    images: {
      async write(chunk) {
        authorize('admin', 'cluster')
        return service.images.write(chunk)
      },
      async install(request) {
        authorize('admin', 'cluster')
        // These are the rights that writing the same data with commands would need.
        const outcome = await service.images.install(request, ({ keys, streams: ids }) => {
          for (const [database] of keys) authorize('write', keyObject(database, '*'))
          for (const id of ids) authorizeAppend('admin', streamObject(id))
        })
        if (outcome === 'installed' && request.bytes > 0)
          guard.onAdministered(`restore shard ${request.shard}`, null)
        return outcome
      },
    },
  }
  return guarded
}

/** Whether the command writes to all keys at once. */
function isFlush(needs: CommandNeeds | null): boolean {
  if (needs?.kind !== 'objects' || needs.needs.length !== 1) return false
  const { action, object } = needs.needs[0]!
  return action === 'write' && /^key(?:@\d+)?:\*$/.test(object)
}

function rejectPeer(guard: Guard, what: string): never {
  const error = new RoundhouseError('NOT_A_PEER', { who: guard.caller, what })
  guard.onDenied(error)
  throw error
}

/** A peer service that rejects every call, for callers that are not nodes. */
export function noPeerService(guard: Guard): PeerService {
  const deny = (): never => rejectPeer(guard, 'speak as a peer')
  return { admit: deny, receive: deny, receiveRound: deny, handleRequest: async () => deny() }
}

function readableOf(reply: Reply, kind: 'key' | 'geo' | 'database', database: number, rights: Rights): Reply {
  if (reply.kind !== 'list') return reply
  const object = (name: Bytes) => {
    if (kind === 'database') return keyObject(Number(toLatin1(name)), '*')
    return kind === 'key' ? keyObject(database, name) : objectOf(kind, name)
  }
  return { ...reply, items: reply.items.filter(({ key }) => rights.may('read', object(key!))) }
}

type Authorize = (action: Action, object: string) => void
/** Requires `admin` on the object, runs the operation and reports it. */
type Administer = <Result>(description: string, object: string, run: () => Promise<Result>) => Promise<Result>

async function noted<Result>(guard: Guard, description: string, running: Promise<Result>): Promise<Result> {
  try {
    const result = await running
    guard.onAdministered(description, null)
    return result
  } catch (error) {
    guard.onAdministered(description, error as Error)
    throw error
  }
}

function guardedStreams(
  streams: StreamService,
  {
    authorize,
    authorizeAppend,
    administer,
  }: { authorize: Authorize; authorizeAppend: Authorize; administer: Administer },
  guard: Guard,
): StreamService {
  const object = (name: string) => objectOf('stream', name === '' ? defaultStream : name)
  const knows = (name: string) =>
    (['consume', 'produce', 'admin'] as const).some(action => guard.rights().may(action, object(name)))
  const authorizeKnown = (name: string) => {
    if (!knows(name)) authorize('consume', object(name))
  }
  const consume = ({ stream }: { readonly stream: string }) => authorize('consume', object(stream))
  return {
    create: options =>
      administer(`create stream ${options.name}`, object(options.name), () => streams.create(options)),
    change: (name, changes) =>
      administer(`change stream ${name}`, object(name), () => streams.change(name, changes)),
    delete: (name, id) => administer(`delete stream ${name}`, object(name), () => streams.delete(name, id)),
    list() {
      guard.rights()
      return streams.list().filter(({ name }) => knows(name))
    },
    known(stream) {
      guard.rights()
      const found = streams.known(stream)
      return found !== undefined && knows(found.name) ? found : undefined
    },
    async current(name) {
      authorizeKnown(name)
      return streams.current(name)
    },
    async catchUp() {
      guard.rights()
      return streams.catchUp()
    },
    async describe(name) {
      authorizeKnown(name)
      return streams.describe(name)
    },
    truncate: (name, partition, before) =>
      administer(`truncate stream ${name}/${partition} before ${before}`, object(name), () =>
        streams.truncate(name, partition, before),
      ),
    async produce(batch) {
      authorizeAppend('produce', object(batch.stream))
      return streams.produce(batch)
    },
    async produceEncoded(batch) {
      authorizeAppend('produce', object(batch.stream))
      return streams.produceEncoded(batch)
    },
    keepsCompression: stream => streams.keepsCompression(stream),
    async newProducerId() {
      guard.rights()
      return streams.newProducerId()
    },
    async search(location, timestampMs) {
      consume(location)
      return streams.search(location, timestampMs)
    },
    async copy(stream, ...args) {
      authorizeAppend('admin', object(stream))
      return streams.copy(stream, ...args)
    },
    async operationOf(stream, ...args) {
      authorizeAppend('produce', object(stream))
      return streams.operationOf(stream, ...args)
    },
    async find(name, ...args) {
      authorizeKnown(name)
      return streams.find(name, ...args)
    },
    async read(location, ...args) {
      consume(location)
      const found = await streams.read(location, ...args)
      consume(location)
      return found
    },
    async seek(location, timestampMs) {
      consume(location)
      return streams.seek(location, timestampMs)
    },
    async rangeOf(location, timeoutMs) {
      consume(location)
      return streams.rangeOf(location, timeoutMs)
    },
    async wait(location, offset, timeoutMs, signal) {
      consume(location)
      const changed = guard.changed()
      const isMore = await streams.wait(location, offset, timeoutMs, AbortSignal.any([signal, changed]))
      // After a rule change the consumer reads again, which rejects it if it has lost the right.
      return isMore || (changed.aborted && !signal.aborted)
    },
    watch: () => guardedPartitionWatch(streams.watch(), consume, guard),
    servers(name, partition) {
      authorizeKnown(name)
      return streams.servers(name, partition)
    },
  }
}

/** A copy of a shard contains all of its data, so it requires the right to read everything. */
function guardedCopies(service: Service, authorize: Authorize, guard: Guard): CopyService {
  const { copies } = service
  const authorizeAll = () => {
    authorize('admin', 'cluster')
    authorize('consume', 'stream:*')
    for (const object of ['key:*', 'geo:*']) authorize('read', object)
  }
  return {
    async create(shard, truncated) {
      authorizeAll()
      const copy = await noted(guard, `copy shard ${shard}`, copies.create(shard, truncated))
      try {
        // A database stays listed once it was written, so this later check covers every database in the copy.
        for (const database of await usedDatabasesOf(service, shard, guard.rights()))
          authorize('read', keyObject(database, '*'))
      } catch (error) {
        await copies.drop(copy.node, copy.id)
        throw error
      }
      return copy
    },
    async takeBarrier() {
      authorizeAll()
      return noted(guard, 'hold writes for a backup', copies.takeBarrier())
    },
    async read(...args) {
      authorizeAll()
      return copies.read(...args)
    },
    async drop(...args) {
      authorizeAll()
      return copies.drop(...args)
    },
    async restore(request) {
      authorize('admin', 'cluster')
      return request === null ? copies.restore(null) : noted(guard, 'restore', copies.restore(request))
    },
  }
}

function guardedGeoWatches(geoWatches: GeoWatchService, authorize: Authorize): GeoWatchService {
  return {
    async open(options) {
      const check = () => authorize('read', objectOf('geo', options.namespace))
      check()
      return checkedWatch(await geoWatches.open(options), check, update => update)
    },
  }
}

/** The longest time for which a waiting watch does not check its rights. */
const watchCheckMs = 1_000

function guardedWatches(watches: WatchService, authorize: Authorize, guard: Guard): WatchService {
  return {
    async open(options: WatchOptions): Promise<OpenWatch> {
      const { key, database = 0 } = options
      const check = () => {
        if (key !== null && database !== 'all') authorize('read', keyObject(database, key))
        else guard.rights()
      }
      check()
      return checkedWatch(await watches.open(options), check, update => {
        const rights = guard.rights()
        // A prefix watch leaves out the keys that the caller may not read. Its cursor still advances.
        return {
          ...update,
          changes: update.changes.filter(each => rights.may('read', keyObject(each.database ?? 0, each.key))),
        }
      })
    },
  }
}

type Changes = Extract<WatchResult, { readonly kind: 'changes' }>

/** `check` throws if the right has been revoked. */
function checkedWatch(watch: OpenWatch, check: () => void, visible: (update: Changes) => Changes): OpenWatch {
  return {
    get cursor() {
      return watch.cursor
    },
    async next(bytesMax, waitMs) {
      const endMs = performance.now() + waitMs
      for (;;) {
        check()
        const leftMs = endMs - performance.now()
        const update = await watch.next(bytesMax, Math.max(0, Math.min(watchCheckMs, leftMs)))
        check()
        if (update.kind === 'changes') return visible(update)
        if (performance.now() >= endMs) return update
      }
    },
    close: () => watch.close(),
  }
}

function guardedChannels(channels: ChannelService, authorize: Authorize, guard: Guard): ChannelService {
  /** The filtering listener of each subscriber, which `unsubscribe` has to find again. */
  const listeners = new WeakMap<Subscriber, Subscriber>()
  return {
    subscribe(kind, name, subscriber) {
      // Each wildcard of the pattern must be covered by a wildcard of the rule.
      authorize('read', `channel:${kind === 'pattern' ? name.replaceAll(/\\.|\[[^\]]*\]?|\?/g, '*') : name}`)
      const listener: Subscriber = (channel, message, pattern) => {
        let isAllowed = false
        try {
          const rights = guard.rights()
          const about = notifiedKey(channel, message)
          isAllowed =
            rights.may('read', `channel:${channel}`) &&
            (about === null || rights.may('read', keyObject(about.database, about.key)))
        } catch {}
        if (isAllowed) subscriber(channel, message, pattern)
      }
      const known = listeners.get(subscriber) ?? listener
      listeners.set(subscriber, known)
      channels.subscribe(kind, name, known)
    },
    unsubscribe: (kind, name, subscriber) =>
      channels.unsubscribe(kind, name, listeners.get(subscriber) ?? subscriber),
    async count(query, scope) {
      const rights = guard.rights()
      const counts = await channels.count(query, scope)
      return new Map([...counts].filter(([name]) => rights.may('read', `channel:${name}`)))
    },
    async publish(channel, message, isSharded) {
      authorize('write', objectOf('channel', channel))
      return channels.publish(channel, message, isSharded)
    },
  }
}
