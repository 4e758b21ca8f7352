import { shardOfSlot, slotOf } from '../../src/api/slot.ts'
import type { Operation, Value } from '../../src/bench/linearizability/operation.ts'
import type { Reply } from '../../src/commands/command.ts'
import { commands } from '../../src/commands/table.ts'
import { RemoteError, RoundhouseError } from '../../src/errors.ts'
import { limits } from '../../src/keyspace/limits.ts'
import type { SessionUse } from '../../src/keyspace/sessions.ts'
import { type Bytes, emptyBytes, fromUtf8, toUtf8 } from '../../src/lib/bytes.ts'
import type { Prng } from '../../src/lib/prng.ts'
import type { Call, CallResult } from '../../src/node/ports.ts'
import type { SimCluster } from './sim-cluster.ts'

/** What a client knows of a call in the end. */
export type Outcome =
  | {
      readonly kind: 'done'
      readonly reply: Reply
      readonly text: string | null
      readonly revision: number
      readonly lagMs: number
    }
  /** It certainly had no effect. */
  | { readonly kind: 'refused'; readonly error: RoundhouseError | RemoteError | null }
  /** It may have had one. */
  | { readonly kind: 'unknown' }

export interface CallCounters {
  writes: number
  reads: number
  acknowledged: number
  unknown: number
  refused: number
}

/** A client gives up after this long, ms. */
export const patienceMs = 5_000
/** … and does not wait longer for one node. */
const attemptMsMax = 2_000
const pauseMs = 20
/** For the answer of a node whose time for a call has just run out. */
const graceMs = 50

/** What clients see, for the checker: every call gets its place among all calls and returns. */
export class History {
  readonly operations: Operation[] = []
  private place = 0

  begin(): number {
    return ++this.place
  }

  /** `result` undefined where the answer says nothing; a refused call is not noted at all. */
  end(
    call: Pick<Operation, 'process' | 'f' | 'key' | 'args' | 'calledAt'>,
    outcome: Outcome,
    result: Value | undefined,
  ): void {
    // A read without an answer says nothing, and would stand beside all that comes after it.
    if (outcome.kind === 'refused' || (outcome.kind === 'unknown' && call.f === 'get')) return
    const returnedAt = outcome.kind === 'done' ? ++this.place : Number.POSITIVE_INFINITY
    this.operations.push({
      ...call,
      result: outcome.kind === 'done' ? result : undefined,
      returnedAt,
      calledMs: null,
      returnedMs: null,
    })
  }
}

/** Text stands for its UTF-8. */
export type Argument = string | Bytes

/** A write that was done. */
interface Written {
  readonly command: string
  readonly args: readonly Argument[]
  readonly session: SessionUse
  readonly outcome: Outcome & { kind: 'done' }
}

/** Of those a client remembers so many, to send them again. */
const recentMax = 6
/** … and so many of sessions that it has given up: a copy may come after the shard has forgotten the session. */
const formerMax = 20

/** Numbers the writes of one program, whose calls may overlap: each of its clients sends one after the other. */
export class Session {
  private id: Bytes | null = null
  private sequence = 0
  private renewAtMs = 0
  /** Sequences whose outcome nobody knows yet. */
  private inFlight = new Set<number>()
  private readonly cluster: SimCluster
  private readonly random: Prng
  /** How many sequences it leaves unacknowledged. */
  private readonly ackLag: number

  constructor(cluster: SimCluster, ackLag: number) {
    this.cluster = cluster
    this.random = cluster.world.random.fork()
    this.ackLag = ackLag
  }

  begin(): SessionUse {
    const { nowMs } = this.cluster.world
    if (this.id === null || nowMs > this.renewAtMs) this.renew()
    const sequence = ++this.sequence
    this.inFlight.add(sequence)
    return { id: this.id!, sequence, ackedBelow: Math.max(0, Math.min(...this.inFlight) - this.ackLag) }
  }

  /** The outcome is known, and the write is not sent again but as a copy. */
  end(use: SessionUse): void {
    if (this.isOf(use)) this.inFlight.delete(use.sequence)
  }

  isOf({ id }: SessionUse): boolean {
    return id === this.id
  }

  /** 6 bytes of time, 10 of chance. */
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

/** Sends one call after the other, each through a random node, and again through others with the same sequence. */
export class Client {
  readonly name: string
  readonly random: Prng
  private readonly cluster: SimCluster
  private readonly counters: CallCounters
  private readonly violations: string[]
  /** null: like programs that speak HTTP or Redis's protocol, nothing tells a repeated write from a new one. */
  readonly session: Session | null
  /** Takes the first refusal for an answer: what is refused must not be done later either. */
  private readonly asksOnce: boolean
  private epoch = 0
  /** What the last try that failed was told. */
  lastTrouble = ''
  private readonly recent: Written[] = []
  private readonly former: Written[] = []
  /** The only node to ask; null: any. */
  through: string | null = null

  constructor(
    cluster: SimCluster,
    name: string,
    options: {
      readonly session: Session | null
      readonly asksOnce?: boolean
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
    this.asksOnce = options.asksOnce ?? false
  }

  /** A process of a history ends with a call of unknown outcome: another one goes on. */
  get process(): string {
    return `${this.name}.${this.epoch}`
  }

  read(command: string, args: readonly Argument[], read: Call['read'] = 'linearizable'): Promise<Outcome> {
    this.counters.reads++
    return this.call(command, args, null, read)
  }

  async write(command: string, args: readonly Argument[]): Promise<Outcome> {
    this.counters.writes++
    const { sightings } = this.cluster
    const numbers = this.session
    if (numbers === null) {
      const outcome = await this.call(command, args, null, 'linearizable', true)
      if (outcome.kind === 'unknown') this.epoch++
      return outcome
    }
    const session = numbers.begin()
    const outcome = await this.call(command, args, session, 'linearizable', true)
    if (outcome.kind === 'unknown') this.epoch++
    const isFull = outcome.kind === 'refused' && outcome.error?.code === 'SESSION_FULL'
    if (isFull) sightings.see('sessionRowFull')
    // A write of unknown outcome may be applied at any time: it is under way for good.
    if (outcome.kind !== 'unknown' && !isFull) numbers.end(session)
    else if (numbers.isOf(session)) numbers.renew()
    // A copy of a write that was answered, as a network that repeats itself would bring it.
    // One that goes to each shard for itself carries no session there.
    if (outcome.kind === 'done' && commands.get(command)?.keys !== 'shard-by-shard') {
      this.recent.push({ command, args, session, outcome })
      if (this.recent.length > recentMax) this.former.push(this.recent.shift()!)
      if (this.former.length > formerMax) this.former.splice(this.random.below(formerMax), 1)
      // The last one most often, but one before it as well: a session remembers a window of sequences.
      if (this.random.next() < 0.07) {
        const early = this.recent[this.random.below(this.recent.length)]!
        const again = this.random.next() < 0.5 ? early : this.recent.at(-1)!
        if (numbers.isOf(again.session)) await this.repeat(again)
      }
      const late = this.former[this.random.below(formerMax * 4)]
      // Whatever it is answered: it was done, and is not done again.
      if (late !== undefined && !numbers.isOf(late.session)) {
        const again = await this.call(late.command, late.args, late.session, 'linearizable', true)
        if (again.kind === 'unknown') sightings.see('sessionForgotten')
      }
    }
    return outcome
  }

  private async repeat({ command, args, session, outcome: first }: Written): Promise<void> {
    const { sightings } = this.cluster
    const isAcked = this.random.next() < 0.3
    const again = isAcked ? { ...session, ackedBelow: session.sequence + 1 } : session
    const outcome = await this.call(command, args, again, 'linearizable', true)
    if (outcome.kind === 'done') {
      sightings.see('answeredTwice')
      if (isAcked)
        this.violations.push(`${command} ${args.join(' ')}: answered after its client had acknowledged it`)
      else if (outcome.text !== first.text)
        this.violations.push(
          `${command} ${args.join(' ')}: answered ${first.text} and, as a repetition, ${outcome.text}`,
        )
    } else if (outcome.kind === 'refused' && outcome.error?.code === 'SESSION_STALE')
      sightings.see('sessionStale')
  }

  /** One try at one node; rejects as the node answers, or with OUTCOME_UNKNOWN where none comes. */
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
    const call: Call = {
      command,
      args,
      session,
      read,
      forward: true,
      hops: 0,
      shard: null,
      timeoutMs,
    }
    // A process that dies never settles its promises: the client's own patience ends the wait.
    return new Promise((resolve, reject) => {
      const served = servedBy(machine)
      const key = toUtf8(args[0] ?? emptyBytes)
      const before = served.get(key) ?? 0
      const shard = shardOfSlot(slotOf(args[0] ?? emptyBytes), this.cluster.settings.shardCount)
      const own = node.host.group(shard)
      node.execute(call).then(result => {
        // Without a replica of its own it asks another node each time.
        if (read === 'stale' && own?.halted === null && own === node.host.group(shard)) {
          // However old, never older than what this node has answered before, also before its last start.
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
  ): Promise<Outcome> {
    const { world, sightings } = this.cluster
    const bytes = args.map(each => (typeof each === 'string' ? fromUtf8(each) : each))
    const isOnce = this.asksOnce && isWrite
    const untilMs = world.nowMs + (isOnce ? attemptMsMax * this.random.next() : patienceMs)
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
          this.lastTrouble = error.message
          if (read === 'stale' && error.code === 'NOT_READY') sightings.see('staleRefused')
          if (error.code === 'UNKNOWN_COMMAND') sightings.see('commandUnknown')
          if (error.code === 'OVERLOADED') sightings.see('uncommittedFull')
          if (error.kind === 'outcome_unknown') mayBeApplied = true
          else if (!isTransient(error)) return mayBeApplied ? this.gaveUp(true) : { kind: 'refused', error }
          const isRepeatable = session !== null || !isWrite || !mayBeApplied
          if (isOnce || !isRepeatable) return this.gaveUp(mayBeApplied && isWrite)
        }
      }
      await new Promise<void>(resolve => world.at(pauseMs, resolve))
    }
    return this.gaveUp(mayBeApplied && isWrite)
  }

  private gaveUp(mayBeApplied: boolean): Outcome {
    if (!mayBeApplied) {
      this.counters.refused++
      return { kind: 'refused', error: null }
    }
    this.counters.unknown++
    this.cluster.sightings.see('outcomeUnknown')
    return { kind: 'unknown' }
  }
}

/** By machine and key: the latest revision that a stale read answered. */
const revisionsServed = new WeakMap<object, Map<string, number>>()

function servedBy(machine: object): Map<string, number> {
  const known = revisionsServed.get(machine) ?? new Map<string, number>()
  revisionsServed.set(machine, known)
  return known
}

/** Another node, or the same one later, may answer otherwise. */
function isTransient({ code, kind }: RoundhouseError | RemoteError): boolean {
  if (code === 'SESSION_FULL') return false
  // A node of an older release; another one may know it.
  if (code === 'UNKNOWN_COMMAND') return true
  return kind === 'unavailable' || kind === 'exhausted' || kind === 'data_loss'
}

const noResponse = new RoundhouseError('OUTCOME_UNKNOWN', { why: 'no answer' })

/** A reply as one line; null for a missing value. */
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
