import { shardOfSlot, slotOf } from '../../src/base/api/slot.ts'
import { RemoteError, RoundhouseError } from '../../src/base/errors.ts'
import { type Bytes, emptyBytes, fromUtf8, toUtf8 } from '../../src/base/lib/bytes.ts'
import type { Prng } from '../../src/base/lib/prng.ts'
import { type Call, type CallResult, execute } from '../../src/cluster/node/ports.ts'
import type { Reply } from '../../src/core/commands/command.ts'
import { commands } from '../../src/core/commands/table.ts'
import { limits } from '../../src/core/keyspace/limits.ts'
import type { SessionUse } from '../../src/core/keyspace/sessions.ts'
import type { Operation, Value } from '../../src/tools/bench/linearizability/operation.ts'
import { plain } from '../core/commands/shard.ts'
import type { SimCluster } from './sim-cluster.ts'

/** What a client finally knows about a call. */
export type Outcome =
  | {
      readonly kind: 'done'
      readonly reply: Reply
      readonly text: string | null
      readonly revision: number
      readonly lagMs: number
    }
  /** The call definitely had no effect. */
  | { readonly kind: 'rejected'; readonly error: RoundhouseError | RemoteError | null }
  /** The call may have had an effect. */
  | { readonly kind: 'unknown' }

export interface CallCounters {
  writes: number
  reads: number
  acknowledged: number
  unknown: number
  rejected: number
}

/** A client abandons a call after this time. */
export const timeoutMs = 5_000
/** The longest wait for one node. */
const attemptMsMax = 2_000
const pauseMs = 20
/** Extra time for the response of a node whose own timeout has just expired. */
const graceMs = 50

/** The history that clients observe, for the checker. Every call and return gets a position in one total order. */
export class History {
  readonly operations: Operation[] = []
  private index = 0

  start(): number {
    return ++this.index
  }

  /** `result` is undefined if the response carries no information. Rejected calls are not recorded. */
  end(
    call: Pick<Operation, 'process' | 'f' | 'key' | 'args' | 'calledAt'>,
    outcome: Outcome,
    result: Value | undefined,
  ): void {
    // A read without a response carries no information, and would be concurrent with everything after it.
    if (outcome.kind === 'rejected' || (outcome.kind === 'unknown' && call.f === 'get')) return
    const returnedAt = outcome.kind === 'done' ? ++this.index : Number.POSITIVE_INFINITY
    this.operations.push({
      ...call,
      result: outcome.kind === 'done' ? result : undefined,
      returnedAt,
      calledMs: null,
      returnedMs: null,
    })
  }
}

/** A string stands for its UTF-8 bytes. */
export type Argument = string | Bytes

/** A completed write. */
interface Written {
  readonly command: string
  readonly args: readonly Argument[]
  readonly session: SessionUse
  readonly outcome: Outcome & { kind: 'done' }
}

/** The number of completed writes that a client remembers in order to resend them. */
const recentMax = 6
/** The same for abandoned sessions, since a duplicate may arrive after the shard has forgotten the session. */
const formerMax = 20
/** Such a duplicate is soon abandoned, because its outcome stays unknown however often it is sent. */
const lateMs = 500

/** Numbers the writes of one program. Its calls may overlap, although each of its clients is sequential. */
export class Session {
  private id: Bytes | null = null
  private sequence = 0
  private renewAtMs = 0
  /** The sequence numbers whose outcome is still unknown. */
  private inFlight = new Set<number>()
  private readonly cluster: SimCluster
  private readonly random: Prng
  /** How many sequence numbers it leaves unacknowledged. */
  private readonly ackLag: number

  constructor(cluster: SimCluster, ackLag: number) {
    this.cluster = cluster
    this.random = cluster.world.random.fork()
    this.ackLag = ackLag
  }

  start(): SessionUse {
    const { nowMs } = this.cluster.world
    if (this.id === null || nowMs > this.renewAtMs) this.renew()
    const sequence = ++this.sequence
    this.inFlight.add(sequence)
    return { id: this.id!, sequence, ackedBelow: Math.max(0, Math.min(...this.inFlight) - this.ackLag) }
  }

  /** Called once the outcome is known. The write is then resent only as a duplicate. */
  end(use: SessionUse): void {
    if (this.isOf(use)) this.inFlight.delete(use.sequence)
  }

  isOf({ id }: SessionUse): boolean {
    return id === this.id
  }

  /** Starts a new session, whose ID is 6 bytes of time and 10 random bytes. */
  renew(): void {
    const { world } = this.cluster
    const id = this.random.bytes(16)
    let ms = Math.floor(world.wallMs)
    for (let i = 5; i >= 0; i--) {
      id[i] = ms % 256
      ms = Math.floor(ms / 256)
    }
    this.id = id
    this.sequence = 0
    this.inFlight = new Set()
    this.renewAtMs = world.nowMs + limits.sessionIdleMs / 5
  }
}

const databaseMark = '@'

/** Returns the name under which a client sends the command to a database other than 0. */
export const inDatabase = (database: number, command: string) => command + databaseMark + database

/**
 * Sends calls sequentially, each through a random node, and retries through other nodes with the same sequence number.
 */
export class Client {
  readonly name: string
  readonly random: Prng
  private readonly cluster: SimCluster
  private readonly counters: CallCounters
  private readonly violations: string[]
  /** Null for a client like those of HTTP or RESP, whose retries are indistinguishable from new writes. */
  readonly session: Session | null
  /** Treats the first rejection as final. A rejected write must not be applied later either. */
  private readonly requestsOnce: boolean
  private epoch = 0
  /** The error of the last failed attempt. */
  lastFailure = ''
  private readonly recent: Written[] = []
  private readonly former: Written[] = []
  /** The only node to call, or null for any node. */
  through: string | null = null
  /** Whether a shard's rejection of a retry also settles the earlier attempts, as the TypeScript client assumes. */
  trustsRejections = false

  constructor(
    cluster: SimCluster,
    name: string,
    options: {
      readonly session: Session | null
      readonly requestsOnce?: boolean
      readonly counters: CallCounters
      readonly violations: string[]
    },
  ) {
    this.cluster = cluster
    this.name = name
    this.random = cluster.world.random.fork()
    this.counters = options.counters
    this.violations = options.violations
    this.session = options.session
    this.requestsOnce = options.requestsOnce ?? false
  }

  /** In a history, a call with an unknown outcome ends its process, and the client continues as a new one. */
  get process(): string {
    return `${this.name}.${this.epoch}`
  }

  read(command: string, args: readonly Argument[], read: Call['read'] = 'linearizable'): Promise<Outcome> {
    this.counters.reads++
    return this.call(command, args, null, read)
  }

  async write(command: string, args: readonly Argument[]): Promise<Outcome> {
    this.counters.writes++
    const { coverage } = this.cluster
    const numbers = this.session
    if (numbers === null) {
      const outcome = await this.call(command, args, null, 'linearizable', true)
      if (outcome.kind === 'unknown') this.epoch++
      return outcome
    }
    const session = numbers.start()
    const outcome = await this.call(command, args, session, 'linearizable', true)
    if (outcome.kind === 'unknown') this.epoch++
    const isFull = outcome.kind === 'rejected' && outcome.error?.code === 'SESSION_FULL'
    if (isFull) coverage.see('sessionRowFull')
    // A write with an unknown outcome may be applied at any time, so it stays in flight forever.
    if (outcome.kind !== 'unknown' && !isFull) numbers.end(session)
    else if (numbers.isOf(session)) numbers.renew()
    // Resends a completed write, as a duplicating network would. Commands that go to each shard separately are
    // excluded, because they carry no session there.
    if (outcome.kind === 'done' && commands.get(command)?.keys !== 'shard-by-shard') {
      this.recent.push({ command, args, session, outcome })
      if (this.recent.length > recentMax) this.former.push(this.recent.shift()!)
      if (this.former.length > formerMax) this.former.splice(this.random.below(formerMax), 1)
      // Usually resends the last write, but also earlier ones, because a session remembers a window of sequence
      // numbers.
      if (this.random.next() < 0.07) {
        const early = this.recent[this.random.below(this.recent.length)]!
        const again = this.random.next() < 0.5 ? early : this.recent.at(-1)!
        if (numbers.isOf(again.session)) await this.repeat(again)
      }
      const late = this.former[this.random.below(formerMax * 4)]
      // Whatever the response, the write was applied once and must not be applied again.
      if (late !== undefined && !numbers.isOf(late.session)) {
        const again = await this.call(late.command, late.args, late.session, 'linearizable', true, lateMs)
        if (again.kind === 'unknown') coverage.see('sessionForgotten')
      }
    }
    return outcome
  }

  private async repeat({ command, args, session, outcome: first }: Written): Promise<void> {
    const { coverage } = this.cluster
    const isAcked = this.random.next() < 0.3
    const again = isAcked ? { ...session, ackedBelow: session.sequence + 1 } : session
    const outcome = await this.call(command, args, again, 'linearizable', true)
    if (outcome.kind === 'done') {
      coverage.see('respondedTwice')
      if (isAcked)
        this.violations.push(`${command} ${args.join(' ')}: answered after its client had acknowledged it`)
      else if (outcome.text !== first.text)
        this.violations.push(
          `${command} ${args.join(' ')}: answered ${first.text} and, as a repetition, ${outcome.text}`,
        )
    } else if (outcome.kind === 'rejected' && outcome.error?.code === 'SESSION_STALE')
      coverage.see('sessionStale')
    else if (
      outcome.kind === 'rejected' &&
      this.trustsRejections &&
      outcome.error?.code === 'CONDITION_NOT_MET'
    )
      this.violations.push(`${command} was applied and, as a repetition, rejected: ${outcome.error.message}`)
  }

  /** Makes one attempt on one node. Rejects with the node's error, or with OUTCOME_UNKNOWN if there is no response. */
  private try(
    command: string,
    args: readonly Bytes[],
    session: Call['session'],
    read: Call['read'],
    timeoutMs: number,
  ): Promise<CallResult> | null {
    const { machines, world } = this.cluster
    const any = machines[this.random.below(machines.length)]!
    const machine = this.through === null ? any : (machines.find(each => each.nodeId === this.through) ?? any)
    const { node } = machine
    if (node === null || machine.clock.isPaused) return null
    const [name, database = 0] = command.split(databaseMark)
    const call: Call = {
      command: name!,
      database: Number(database),
      args,
      session,
      read,
      forward: true,
      hops: 0,
      shard: null,
      timeoutMs,
    }
    // A process that dies never settles its promises, so the client's own timeout ends the wait.
    return new Promise((resolve, reject) => {
      const served = servedBy(machine)
      const key = toUtf8(args[0] ?? emptyBytes)
      const before = served.get(key) ?? 0
      const shard = shardOfSlot(slotOf(args[0] ?? emptyBytes), node.context.sharding().shardCount || 1)
      const own = node.host.group(shard)
      // Only a node may send these commands.
      const entrance = commands.get(call.command)?.isRouted === true ? node.router : node
      execute(entrance, call).then(result => {
        // A node without its own replica may call a different node each time.
        if (read === 'stale' && own?.halted === null && own === node.host.group(shard)) {
          // A stale read is never older than one that this node served before, even before its last restart.
          if (result.revision < before)
            this.violations.push(
              `${machine.nodeId} answers a stale read of ${key} as of ${result.revision}, after one as of ${before}`,
            )
          served.set(key, Math.max(result.revision, served.get(key) ?? 0))
        }
        resolve(result)
      }, reject)
      world.at(Math.min(timeoutMs + graceMs, attemptMsMax), () => reject(noResponse))
    })
  }

  private async call(
    command: string,
    args: readonly Argument[],
    session: Call['session'],
    read: Call['read'],
    isWrite = false,
    forMs = timeoutMs,
  ): Promise<Outcome> {
    const { world, coverage } = this.cluster
    const bytes = args.map(each => (typeof each === 'string' ? fromUtf8(each) : each))
    const isOnce = this.requestsOnce && isWrite
    const untilMs = world.nowMs + (isOnce ? attemptMsMax * this.random.next() : forMs)
    let mayBeApplied = false
    while (world.nowMs < untilMs) {
      const attempt = this.try(command, bytes, session, read, Math.max(1, untilMs - world.nowMs))
      if (attempt !== null) {
        try {
          const { reply, revision, lagMs } = await attempt
          this.counters.acknowledged++
          return { kind: 'done', reply, text: textOf(reply), revision, lagMs }
        } catch (error) {
          if (!(error instanceof RoundhouseError) && !(error instanceof RemoteError)) throw error
          this.lastFailure = error.message
          if (read === 'stale' && error.code === 'NOT_READY') coverage.see('staleRejected')
          if (error.code === 'UNKNOWN_COMMAND') coverage.see('commandUnknown')
          if (error.kind === 'outcome_unknown') mayBeApplied = true
          else if (!isTransient(error)) {
            const isSettled = this.trustsRejections && isFromStateMachine(error)
            if (mayBeApplied && !isSettled) return this.abandoned(true)
            if (mayBeApplied) coverage.see('rejectionAfterUnknown')
            return { kind: 'rejected', error }
          }
          const isRepeatable = session !== null || !isWrite || !mayBeApplied
          if (isOnce || !isRepeatable) return this.abandoned(mayBeApplied && isWrite)
        }
      }
      await new Promise<void>(resolve => world.at(pauseMs, resolve))
    }
    return this.abandoned(mayBeApplied && isWrite)
  }

  private abandoned(mayBeApplied: boolean): Outcome {
    if (!mayBeApplied) {
      this.counters.rejected++
      return { kind: 'rejected', error: null }
    }
    this.counters.unknown++
    this.cluster.coverage.see('outcomeUnknown')
    return { kind: 'unknown' }
  }
}

/** The latest revision that a stale read returned, by machine and key. */
const revisionsServed = new WeakMap<object, Map<string, number>>()

function servedBy(machine: object): Map<string, number> {
  const known = revisionsServed.get(machine) ?? new Map<string, number>()
  revisionsServed.set(machine, known)
  return known
}

/** Whether a retry, on this or another node, may succeed. */
function isTransient({ code, kind }: RoundhouseError | RemoteError): boolean {
  if (code === 'SESSION_FULL') return false
  // The node runs an older release. Another node may know the command.
  if (code === 'UNKNOWN_COMMAND') return true
  return kind === 'unavailable' || kind === 'exhausted' || kind === 'data_loss'
}

function isFromStateMachine({ code, kind }: RoundhouseError | RemoteError): boolean {
  if (code === 'SESSION_STALE' || code === 'CROSS_SHARD' || code === 'LEVEL_TOO_LOW') return false
  return kind === 'invalid' || kind === 'precondition' || kind === 'out_of_range'
}

const noResponse = new RoundhouseError('OUTCOME_UNKNOWN', { why: 'no answer' })

/** Formats a reply as one line, or returns null for a missing value. */
export function textOf(reply: Reply): string | null {
  switch (reply.kind) {
    case 'nil':
      return null
    case 'value':
      return toUtf8(reply.value)
    case 'success':
      return String(reply.success)
    case 'count':
      return String(reply.count)
    case 'nested':
      return JSON.stringify(plain(reply))
    case 'list':
      return JSON.stringify(
        reply.items.map(({ key, value }) => [
          key === undefined ? null : toUtf8(key),
          value === undefined ? null : toUtf8(value),
        ]),
      )
  }
}

export function itemsOf(
  reply: Reply,
): readonly { readonly key: string | null; readonly value: string | null }[] {
  if (reply.kind !== 'list') return []
  return reply.items.map(({ key, value }) => ({
    key: key === undefined ? null : toUtf8(key),
    value: value === undefined ? null : toUtf8(value),
  }))
}
