/** Where the passes of one trial get their replies, and what the current pass has found missing. */

import { hasCode } from '../../../../base/errors.ts'
import { type Bytes, emptyBytes } from '../../../../base/lib/bytes.ts'
import { resultOr } from '../../../../base/lib/clock.ts'
import type { Reply } from '../../../../core/commands/command.ts'
import { Outlasted } from '../../../../core/commands/scripts/supervision.ts'
import { scan } from '../../../../core/commands/server/scan.ts'
import {
  type CursorSearch,
  type RecallPosition,
  shardOfPage,
} from '../../../../core/commands/shared/numeric-cursors.ts'
import { elementsOf } from '../../../../core/commands/shared/replies.ts'
import { decodeReplies, type PieceOperation } from '../../../../core/commands/transactions/piece.ts'
import type { Replica } from '../../../shard/replica/replica.ts'
import { drawInShard, hasDraw } from '../draws.ts'
import { Guesses } from './guesses.ts'
import type { KeyScan } from './key-scans.ts'
import { trialLimits } from './limits.ts'
import type { NamePage } from './listings.ts'
import { LocalShard, usableReplica } from './local-shard.ts'
import type { Cost, PieceHeader, ShardRequest, Tried } from './ports.ts'
import { RemoteShard } from './remote-shard.ts'
import type { TrialScope } from './scope.ts'

/** Ends a pass that does not count. It is thrown through Lua, where `pcall` cannot catch it. */
class Interruption {}

/** `isNeeded`: the procedure has asked for it without having seen a guess. */
type Fetch = (isNeeded: boolean) => Promise<void>

/** A pass may run through this many times as many commands on guesses as the last rounds have made certain. */
const guessesPerProgress = 8
/** One wrong guess can cost this many rounds: a listed key that is gone takes EXISTS, TYPE and the command on the other keys. */
const progressRounds = 3
/** What only guesses have led to may take this much longer than what is needed. Its shard may be unavailable. */
const grace = { factor: 4, msMin: 200 } as const
const listingsAtOnce = 16

export class Sources {
  readonly nowMs: number
  readonly level: number
  /** The first request of this pass that got a guess. */
  firstGuessed: ShardRequest | null = null
  private readonly scope: TrialScope
  /** The ID under which this transaction holds locks, if it does. */
  private readonly holder: string | null
  private readonly shards = new Map<number, LocalShard | RemoteShard>()
  /** The shards whose replica has become unusable, or has too much to draw. The trial does not return to it, so that its passes converge. */
  private readonly abandoned = new Set<number>()
  private readonly guesses = new Guesses()
  /** In the order in which this pass has met them. */
  private readonly missing = new Map<number | string, Fetch>()
  private readonly guessCounts = new Map<string, number>()
  private round = 0
  /** The requests before the first guess, in this pass and in the last `progressRounds`. */
  private certain = 0
  private readonly certainBefore = Array<number>(progressRounds).fill(0)
  private guessedItems = 0
  private missingListings = 0

  constructor(scope: TrialScope, holder: string | null) {
    this.scope = scope
    this.holder = holder
    this.nowMs = scope.steps.timeMs
    this.level = scope.steps.level
  }

  /** Whether the pass has seen no guess and has not been interrupted. */
  get isExact(): boolean {
    return this.missing.size === 0
  }

  isLocal(shard: number): boolean {
    const source = this.shards.get(shard)
    return source === undefined ? this.replicaOf(shard) !== null : source instanceof LocalShard
  }

  headerOf(shard: number): PieceHeader {
    return this.sourceOf(shard).header
  }

  /**
   * Ends a pass that has guessed enough. This keeps the wasted work in proportion to the real work. A pass may always guess as much
   * as it has repeated, so the passes of a loop with independent iterations grow with the logarithm of its length, however many
   * guesses are wrong.
   */
  checkGuesses(): void {
    if (this.isExact) return
    const least = Math.max(this.certain, trialLimits.firstGuessedItems / 2 ** this.round)
    if (this.guessedItems > Math.max(least, this.allowanceAfter(progressRounds))) throw new Interruption()
  }

  private allowanceAfter(rounds: number): number {
    const progress = this.certain - this.certainBefore.at(-rounds)!
    return Math.max(trialLimits.guessedItemsMin, guessesPerProgress * progress)
  }

  run(shard: number, request: ShardRequest, cost: Cost | null, guess?: Reply): Tried {
    const source = this.sourceOf(shard)
    const tried =
      source instanceof LocalShard
        ? (source.repeat(request, cost) ?? this.runLocally(shard, source, request, cost))
        : this.lookUp(shard, source, request, cost, guess)
    if (tried.encoded.length > 0) this.guesses.note(tried)
    if (this.isExact) this.certain++
    else this.guessedItems++
    return tried
  }

  /** Fetches the reply of a read that a later pass is likely to make. */
  expect(shard: number, request: ShardRequest): void {
    const source = this.sourceOf(shard)
    if (source instanceof RemoteShard && source.lookUp(request, true).tried === null) this.miss(shard, source)
  }

  pageAt({ pattern, isWhole }: KeyScan, shard: number, after: string): NamePage | undefined {
    const { listings } = this.scope
    const page = listings.pageAt(pattern, shard, after)
    if (page !== undefined) return page
    const id = `listing ${pattern}`
    if (this.missing.has(id) || this.missingListings++ === listingsAtOnce) throw new Interruption()
    this.missing.set(id, () => listings.fetch(pattern, shard, after, isWhole))
    return undefined
  }

  /** `shard` is that of the scanned key, if there is one. */
  findPosition(shard: number | null, { id, command, pages }: CursorSearch, recall: RecallPosition): Bytes {
    const { positions, steps, state } = this.scope
    const known = positions.get(id)
    if (known !== undefined) return known
    const read = async (args: readonly Bytes[]) => {
      this.scope.checkTime()
      if (shard === null) return (await steps.send(shardOfPage(args), scan, args, state)).reply
      return (await this.readAtLeader(shard, [{ command, args, position: 0 }], true)).replies[0]!
    }
    const search = async () => {
      let next = pages.next()
      for (; next.done !== true; this.scope.noteProgress()) next = pages.next(await read(next.value))
      return next.value
    }
    if (this.isExact)
      this.missing.set(id, async () => void positions.set(id, (await recall(id)) ?? (await search())))
    throw new Interruption()
  }

  /** Fetches what the pass has lacked from all shards at once, and starts the next pass. */
  async fetch(): Promise<void> {
    const { clock } = this.scope.steps.options
    const startedMs = clock.now()
    const [needed, ...others] = [...this.missing.values()].map((fetch, i) => fetch(i === 0))
    const settled = Promise.allSettled(others)
    await needed
    const graceMs = Math.max(grace.msMin, grace.factor * (clock.now() - startedMs))
    if (others.length > 0) await resultOr(settled, null, clock, graceMs)
    this.round++
    this.certainBefore.shift()
    this.certainBefore.push(this.certain)
    this.certain = this.guessedItems = this.missingListings = 0
    this.firstGuessed = null
    this.missing.clear()
    this.guessCounts.clear()
    for (const [shard, source] of this.shards) {
      source.rewind()
      // A replica that was behind has usually caught up during the round trip.
      if (source instanceof LocalShard || this.abandoned.has(shard)) continue
      if (usableReplica(this.scope.steps, shard) !== null && this.replicaOf(shard) !== null)
        this.shards.set(shard, new LocalShard(source.header, this.scope))
    }
  }

  private sourceOf(shard: number): LocalShard | RemoteShard {
    const known = this.shards.get(shard)
    if (known !== undefined) return known
    const { steps } = this.scope
    const seed = steps.options.random.below(2 ** 32)
    const header: PieceHeader = {
      timeMs: 0,
      seed,
      level: this.level,
      writeMebibytes: steps.writeMebibytes,
      isIndependent: true,
      isTried: true,
    }
    const source =
      this.replicaOf(shard) === null ? new RemoteShard(header) : new LocalShard(header, this.scope)
    this.shards.set(shard, source)
    return source
  }

  private replicaOf(shard: number): Replica | null {
    // A script may be running now. An entry applied here could be a script too, and the interpreter is not reentrant.
    const replica = usableReplica(this.scope.steps, shard, false)
    const revisionMin = this.scope.state.revisions.get(shard) ?? 0
    return replica === null || replica.revision < revisionMin ? null : replica
  }

  private runLocally(shard: number, source: LocalShard, request: ShardRequest, cost: Cost | null): Tried {
    const replica = this.replicaOf(shard)
    if (replica !== null) {
      source.header.timeMs ||= Math.max(this.nowMs, replica.logClockMs)
      try {
        return source.run(replica, request, cost)
      } catch (error) {
        if (!(error instanceof Outlasted)) throw error
      }
    }
    // A pass has one source for each shard, because the replica may be behind a revision that the leader has given.
    this.abandoned.add(shard)
    this.shards.set(shard, new RemoteShard(source.header))
    this.missing.set(shard, async () => {})
    throw new Interruption()
  }

  private lookUp(
    shard: number,
    source: RemoteShard,
    request: ShardRequest,
    cost: Cost | null,
    guess?: Reply,
  ): Tried {
    const { operation, isWrite, tried } = source.lookUp(request)
    // The leader does not report the rows, so the sizes of the reply and of the arguments stand in for them.
    cost?.rows.read(tried?.encoded.length ?? 0)
    if (isWrite) cost?.rows.write(operation.args.reduce((sum, { length }) => sum + length, 0))
    if (tried !== null) return tried
    if (this.isExact) this.firstGuessed = request
    this.miss(shard, source)
    const reply = guess ?? this.guesses.replyTo(operation, source.header, this.scope.steps.options.commands)
    this.guessedItems += elementsOf(reply)
    // A loop that drains a short list would otherwise use up the whole allowance.
    if (request.command.takes === true) {
      const id = `${operation.command} ${request.keys?.[0]}`
      const count = (this.guessCounts.get(id) ?? 0) + 1
      this.guessCounts.set(id, count)
      if (count > this.allowanceAfter(1)) this.guessedItems = Number.POSITIVE_INFINITY
    }
    return { operation, reply, encoded: emptyBytes, revisionMax: 0 }
  }

  private miss(shard: number, source: RemoteShard): void {
    if (this.missing.has(shard)) return
    const { round } = this
    /** Returns whether more may be missing. */
    const read = async (countMax: number, mayWait: boolean) => {
      const lookups = source.missing(countMax)
      if (lookups.length === 0 || round !== this.round) return false
      const { steps, state } = this.scope
      const piece = {
        ...source.header,
        operations: lookups.map(({ tried, operation }) => tried?.operation ?? operation),
      }
      const operations = hasDraw(piece, steps.options.commands)
        ? await drawInShard(steps, { shard, piece }, state)
        : piece.operations
      const { timeMs, replies } = await this.readAtLeader(shard, operations, mayWait)
      // A late response could have a value that is older than a revision from a later round.
      if (round !== this.round) return false
      source.header.timeMs = timeMs
      source.store(lookups, operations, replies)
      return true
    }
    this.missing.set(shard, async isNeeded => {
      let hasFirst = false
      try {
        while (await read(trialLimits.fetchedOperationsMax, false)) hasFirst = true
      } catch (error) {
        if (hasFirst && hasCode(error)) return
        if (!isNeeded || !hasCode(error) || (error.kind === 'unavailable' && error.code !== 'CONFLICT'))
          throw error
        // The lock or the limit may concern a command that only a guess has led to.
        await read(1, true)
      }
    })
  }

  private async readAtLeader(
    shard: number,
    operations: readonly PieceOperation[],
    mayWait: boolean,
  ): Promise<{ readonly timeMs: number; readonly replies: Reply[] }> {
    const { steps, state } = this.scope
    const piece = { ...this.headerOf(shard), operations }
    // Waiting while holding locks in other shards could deadlock.
    const request = this.holder === null ? { piece, mayWait } : { piece, id: this.holder }
    const { response, revision } = await steps.read(shard, request, state)
    if (response instanceof Error) throw response
    const [timeMs = 0, logClockMs = 0] = response.numbers
    state.leaderStates ??= new Map()
    state.leaderStates.set(shard, { sinceRevision: revision, sinceMs: logClockMs })
    return { timeMs, replies: decodeReplies(response.bytes) }
  }
}
