/**
 * A view of the node that records one caller's administrative changes in the event log, whichever protocol they come from.
 * It lies beneath the access rules, so it sees only the calls that they allow.
 */
import { snakeJson } from '../api/json/snake.ts'
import { hasCode } from '../errors.ts'
import { toLatin1, toUtf8 } from '../lib/bytes.ts'
import type { PlacementService } from '../node/cluster/ports.ts'
import type { NewEvent } from '../node/event-log/ports.ts'
import type { Call, CopyService, Service, StreamChanges, StreamService } from '../node/ports.ts'

/** `message` says what was done. A change with the key of an earlier one is a retry. */
type Change = Omit<NewEvent, 'cause' | 'actor'>
/** Records the change once `running` has made it. Null stands for a call that changes nothing. */
type Recorded = <Result>(change: Change | null, running: Promise<Result>) => Promise<Result>

const admin = (message: string, ...nodes: string[]): Change => ({ kind: 'admin', message, nodes })

export function attributedService(service: Service, actor: string): Service {
  const requested = `requested by ${actor}`
  const note = (change: Change, cause = requested) =>
    void service.eventLog.record({ ...change, cause, actor })
  const recorded: Recorded = async (change, running) => {
    if (change === null) return running
    try {
      const result = await running
      note(change)
      return result
    } catch (error) {
      if (hasCode(error) && error.kind === 'outcome_unknown')
        note(change, `${requested}, but the call failed with ${error.code} and may have had no effect`)
      throw error
    }
  }
  return overriding(service, {
    submit: (call, receiver) => service.submit?.(call, receiver) === true,
    execute(call) {
      const change = changeOf(call)
      return change === null ? service.execute(call) : recorded(change, service.execute(call))
    },
    leave(node, allowUnderReplicated) {
      const isLeaving = service.status().nodes.some(each => each.nodeId === node && each.state === 'leaving')
      const change = isLeaving ? null : admin(`the removal of ${node} was started`, node)
      return recorded(change, service.leave(node, allowUnderReplicated))
    },
    replace(dead, replacement) {
      const change =
        dead === replacement
          ? admin(`the data directory of ${dead} was declared lost`, dead)
          : admin(`${dead} was declared lost and is replaced by ${replacement}`, dead, replacement)
      return recorded(change, service.replace(dead, replacement))
    },
    rebalance(action) {
      const isChange =
        action !== 'show' && (service.status().rebalance.state === 'paused') !== (action === 'pause')
      return recorded(isChange ? admin(`rebalancing was ${action}d`) : null, service.rebalance(action))
    },
    placement: attributedPlacement(service.placement, recorded),
    streams: attributedStreams(service.streams, recorded, note),
    copies: attributedCopies(service.copies, recorded),
    eventLog: overriding(service.eventLog, {
      record: event => service.eventLog.record({ ...event, cause: event.cause || requested, actor }),
    }),
  })
}

const changingCommands = /^(?:FLUSHALL|FLUSHDB|GROUP\.RESET|GROUP\.DELETE)$/i
/** Spares most calls the pattern. */
const changingNameLengthMin = 'FLUSHDB'.length

function changeOf({ command, args, database = 0, hops, session }: Call): Change | null {
  // A forwarded call is recorded by the node that the client called.
  if (command.length < changingNameLengthMin || hops > 0 || !changingCommands.test(command)) return null
  const name = command.toUpperCase()
  const key =
    session === null ? undefined : `call ${toLatin1(session.id)} ${session.sequence} ${name} ${database}`
  if (name === 'FLUSHALL') return { kind: 'flush', message: 'all databases were flushed', key }
  if (name === 'FLUSHDB') return { kind: 'flush', message: `database ${database} was flushed`, key }
  const group = `the consumer group ${toUtf8(args[0] ?? new Uint8Array())}`
  const message = name === 'GROUP.RESET' ? `the offsets of ${group} were reset` : `${group} was deleted`
  // A group can consume any stream.
  return { kind: 'stream', message, stream: '*', key }
}

function attributedPlacement(placement: PlacementService, recorded: Recorded): PlacementService {
  return overriding(placement, {
    setFactor: request =>
      recorded(admin(`the replication factor was set to ${request.factor}`), placement.setFactor(request)),
    move(request) {
      const { shard, role, from, to } = request
      const what = `${role === 'leader' ? 'the' : 'a'} ${role} of shard ${shard} was pinned to ${to}`
      const change = from === null ? admin(what, to) : admin(`${what} in place of ${from}`, from, to)
      return recorded({ ...change, shard }, placement.move(request))
    },
    unpin(shard) {
      const change =
        shard === null
          ? admin('all shards were unpinned')
          : { ...admin(`shard ${shard} was unpinned`), shard }
      return recorded(change, placement.unpin(shard))
    },
  })
}

function attributedStreams(streams: StreamService, recorded: Recorded, note: (change: Change) => void) {
  const changed = (stream: string, what: string): Change => ({
    kind: 'stream',
    stream,
    message: `the stream ${stream} ${what}`,
  })
  return overriding(streams, {
    async create(options) {
      const known = streams.known(options.name)
      const stream = await streams.create(options)
      const { name, id, partitions, createdMs: atMs } = stream
      // With `ifMissing`, several callers can get the same new stream.
      const change = changed(name, `was created with ${partitions} partition${partitions === 1 ? '' : 's'}`)
      if (known?.id !== id) note({ ...change, atMs, key: `stream ${id} ${atMs}` })
      return stream
    },
    change: (name, changes) =>
      recorded(changed(name, `was changed: ${changesText(changes)}`), streams.change(name, changes)),
    delete: (name, id) => recorded(changed(name, 'was deleted'), streams.delete(name, id)),
    truncate: (name, partition, before) =>
      recorded(
        changed(name, `was truncated before offset ${before} of partition ${partition}`),
        streams.truncate(name, partition, before),
      ),
  })
}

function changesText({ ifId: _, ...changes }: StreamChanges): string {
  const given = Object.entries(snakeJson(changes)).filter(([, value]) => value !== undefined)
  return given.map(([name, value]) => `${name} ${JSON.stringify(value)}`).join(', ')
}

function attributedCopies(copies: CopyService, recorded: Recorded): CopyService {
  return overriding(copies, {
    async restore(request) {
      if (request === null) return copies.restore(null)
      // A restore saves its progress many times.
      const [wasRunning, isRunning] = [(await copies.restore(null)) !== '', request.note !== null]
      const holds = request.holdsClients ? ', and client requests are rejected until it ends' : ''
      const message = isRunning ? `a restore started${holds}` : 'the restore ended'
      return recorded(wasRunning === isRunning ? null : { kind: 'restore', message }, copies.restore(request))
    },
  })
}

/** Returns `target` with some of its members replaced. The other methods still run on `target` itself. */
function overriding<Target extends object>(target: Target, overrides: Partial<Target>): Target {
  const get = (_: object, name: string | symbol) => {
    const member: unknown = Reflect.get(target, name)
    if (typeof member !== 'function') return member
    const value = (...args: unknown[]) =>
      Reflect.apply(Reflect.get(target, name) as () => unknown, target, args)
    // Later calls find the method on the object itself.
    Object.defineProperty(overrides, name, { value })
    return value
  }
  return Object.setPrototypeOf(overrides, new Proxy({}, { get }))
}
