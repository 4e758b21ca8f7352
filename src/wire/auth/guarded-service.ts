/**
 * A view of the node for one principal: the same interface, with an authorization check before each call.
 *
 * Rights are looked up for every call, and for every record, key or message that is delivered. A revoked right
 * therefore takes effect at once, even in the middle of a stream.
 */

import { RoundhouseError } from '../../base/errors.ts'
import { type Bytes, toLatin1 } from '../../base/lib/bytes.ts'
import {
  type Call,
  type CallResult,
  changedCall,
  execute,
  type PeerService,
  passOutcome,
} from '../../cluster/node/ports.ts'
import { executeOnNode } from '../../cluster/node/pubsub/commands.ts'
import type { Service } from '../../cluster/node/service.ts'
import type { StreamService } from '../../cluster/node/streams/streams.ts'
import type { Reply } from '../../core/commands/command.ts'
import { checkDatabase } from '../../core/commands/shared/databases.ts'
import { defaultStream } from '../../core/metadata/streams.ts'
import { type Checks, checksOf } from './checks.ts'
import { flushPermitted } from './databases.ts'
import type { Guard } from './guard.ts'
import { guardedPartitionWatch } from './guarded-partition-watch.ts'
import { guardedProducers } from './guarded-producers.ts'
import { guardedChannels, guardedPops } from './guarded-pubsub.ts'
import { guardedTracking } from './guarded-tracking.ts'
import { guardedGeoWatches, guardedWatches } from './guarded-watches.ts'
import { audited } from './operation.ts'
import { type CommandNeeds, firstKeyActions, needsOf } from './rules/needs.ts'
import { keyObject, knowsStream, objectOf, type Rights } from './rules/rights.ts'
import { scriptAccess } from './script-access.ts'
import { streamChanges } from './stream-changes.ts'

export function guardedService(service: Service, guard: Guard, user: string | null): Service {
  const checks = checksOf(service, guard)
  const { denial, deny, authorize, authorizeAppend, streamObject } = checks
  const denyPeer = (description: string): never => rejectPeer(guard, description)
  const streams = guardedStreams(service.streams, checks)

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

  /** Runs a flush, which is audited, or a call whose reply lists names, which are filtered. Returns null for any other call. */
  const runSupervised = (call: Call, needs: CommandNeeds | null): Promise<CallResult> | null => {
    if (needs?.kind === 'names')
      return execute(service, withKeyFilter(call, guard)).then(found => ({
        ...found,
        reply: readableOf(found.reply, needs.of, call.database ?? 0, guard.rights()),
      }))
    if (!isFlush(needs)) return null
    const name = call.command.toUpperCase()
    const flushing =
      name === 'FLUSHALL' ? flushPermitted(service, call, guard.rights(), deny) : execute(service, call)
    return audited(guard, name, flushing)
  }

  const guarded: Service = {
    nodeId: service.nodeId,
    submit(call, receiver) {
      if (authorizeFirstKey(call)) return service.submit(call, receiver)
      const { database = 0 } = call
      const needs = needsOf(call.command, call.args, database)
      authorizeAll(needs, database)
      // These commands run on the guarded ports, which authorize each of their steps.
      const running = executeOnNode(guarded, call) ?? runSupervised(call, needs)
      if (running !== null) return passOutcome(running, receiver)
      if (needs?.kind !== 'script' && needs?.kind !== 'several') return service.submit(call, receiver)
      // Without `access`, a script may do everything, so every call that can contain one gets it.
      const access = scriptAccess(guard.rights(), database, denial)
      const onFlush: Call['onFlush'] = (_, { command }) => guard.onAdministered(command, null)
      service.submit(changedCall(call, { access, onFlush }), receiver)
    },
    sharding: () => service.sharding(),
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
    isHealthy: () => service.isHealthy(),
    isServing: () => service.isServing(),
    streams,
    producers: guardedProducers(service.producers, checks, user),
    watches: guardedWatches(service.watches, checks),
    geoWatches: guardedGeoWatches(service.geoWatches, checks),
    channels: guardedChannels(service.channels, checks),
    keyNotifications: service.keyNotifications,
    tracking: guardedTracking(service.tracking, guard),
    pops: guardedPops(service.pops, checks),
    scanCursors: {
      encode: (scan, position) => service.scanCursors.encode(scan, position),
      // A position reaches a client only through its scan, which is authorized.
      known: (scan, cursor) => service.scanCursors.known(scan, cursor),
      async decode(scan, ...args) {
        if (scan.key === null) guard.rights()
        else authorize('read', keyObject(scan.database, scan.key))
        return service.scanCursors.decode(scan, ...args)
      },
    },
    replication: {
      async wait(...args) {
        guard.rights()
        return service.replication.wait(...args)
      },
    },
  }
  return guarded
}

/** Filtering the reply of SCAN or KEY.LIST is not enough, because the cursor also contains the name of a key. */
function withKeyFilter(call: Call, guard: Guard): Call {
  const { command, database = 0 } = call
  const rights = guard.rights()
  const hasCursor = ['SCAN', 'KEY.LIST'].includes(command.toUpperCase())
  if (!hasCursor || rights.may('read', keyObject(database, '*'))) return call
  const isVisible = (key: Bytes) => rights.mayOnKey('read', key, database)
  const head = keyObject(database, '')
  const prefixes = rights.rules?.flatMap(({ action, object }) => {
    const [literal] = object.split('*') as [string]
    const isOnKeys = literal.startsWith(head) || (literal !== object && head.startsWith(literal))
    return action === 'read' && isOnKeys ? [literal.slice(head.length)] : []
  })
  return changedCall(call, { keyFilter: { id: `${database} ${guard.caller}`, isVisible, prefixes } })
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

type FirstOf<Method> = Method extends (first: infer First, ...others: never[]) => unknown ? First : never

function guardedStreams(
  streams: StreamService,
  { authorize, authorizeAppend, guard }: Checks,
): StreamService {
  const object = (name: string) => objectOf('stream', name === '' ? defaultStream : name)
  const knows = (name: string) => knowsStream(guard.rights(), object(name))
  const authorizeKnown = (name: string) => {
    if (!knows(name)) authorize('consume', object(name))
  }
  const authorizeAny = () => void guard.rights()
  const consume = ({ stream }: { readonly stream: string }) => authorize('consume', object(stream))
  /** The method rejects if `check` throws for its first argument. */
  const checked = <Name extends keyof StreamService>(
    name: Name,
    check: (first: FirstOf<StreamService[Name]>) => void,
  ) =>
    (async (...args: never[]) => {
      check(args[0]!)
      return (streams[name] as (...args: never[]) => unknown)(...args)
    }) as StreamService[Name]
  return {
    ...streamChanges(streams, async ({ stream, audit }, run) => {
      authorize('admin', object(stream))
      return audited(guard, audit, run())
    }),
    list() {
      guard.rights()
      return streams.list().filter(({ name }) => knows(name))
    },
    known(stream) {
      guard.rights()
      const found = streams.known(stream)
      return found !== undefined && knows(found.name) ? found : undefined
    },
    auditStream: guard.auditStream ?? undefined,
    current: checked('current', authorizeKnown),
    catchUp: checked('catchUp', authorizeAny),
    describe: checked('describe', authorizeKnown),
    async produce(batch) {
      authorizeAppend('produce', object(batch.stream))
      return streams.produce(batch)
    },
    async produceEncoded(batch) {
      authorizeAppend('produce', object(batch.stream))
      return streams.produceEncoded(batch)
    },
    keepsCompression: stream => streams.keepsCompression(stream),
    compressing: (stream, records) => streams.compressing(stream, records),
    newProducerId: checked('newProducerId', authorizeAny),
    search: checked('search', consume),
    copy: checked('copy', name => authorizeAppend('admin', object(name))),
    copyRuns: checked('copyRuns', name => authorizeAppend('admin', object(name))),
    operationOf: checked('operationOf', name => authorizeAppend('produce', object(name))),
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
    seek: checked('seek', consume),
    rangeOf: checked('rangeOf', consume),
    openTransactions: checked('openTransactions', consume),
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
