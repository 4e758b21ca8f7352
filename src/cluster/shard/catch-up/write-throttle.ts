/**
 * Slows the writers of a shard whose follower would otherwise never catch up.
 *
 * The entries that such a follower lacks are *protected* in the journal, even beyond its budget, because dropping them would start
 * another snapshot that the same writes would outrun again. The protected bytes of all shards decide what a node does:
 *
 *     over half of the budget    snapshots are sent without pauses and without the bandwidth limit
 *     over half of the limit     writers are slowed until the follower is in sync
 *
 * The *limit* is twice the budget, or less if the disk would run out first.
 */
import type { UncommittedBudget } from '../writes/proposal.ts'

/** The rest of the limit is spread over at least this long, so it is approached but not reached. */
const horizonSecondsMin = 10
/**
 * The slowed shards of a node together may always write this share of the budget per second: 2 MiB by default. A follower that
 * is even slower is broken, and must not stop its shard.
 */
const budgetSharePerSecondMin = 1 / 256
const burstSeconds = 0.25
/** A large write delays the next one by at most this long, so that no shard appears to have stopped. */
const debtSecondsMax = 1

export interface JournalPressure {
  readonly protectedBytes: number
  readonly budgetBytes: number
  readonly limitBytes: number
  /** The number of shards with protected entries. */
  readonly shards: number
}

export function limitBytesOf(protectedBytes: number, budgetBytes: number, diskFreeBytes: number): number {
  return Math.min(2 * budgetBytes, protectedBytes + diskFreeBytes / 2)
}

export function needsThrottle({ protectedBytes, limitBytes }: JournalPressure): boolean {
  return protectedBytes > limitBytes / 2
}

export function needsHurry(pressure: JournalPressure): boolean {
  return pressure.protectedBytes > pressure.budgetBytes / 2 || needsThrottle(pressure)
}

/** The write rate at which one follower catches up. `protectedBytes` is its shard's part of the pressure. */
export function allowedBytesPerSecond(
  pressure: JournalPressure,
  protectedBytes: number,
  follower: {
    readonly state: string
    readonly bytesPerSecond: number | null
    readonly secondsLeft: number | null
  },
): number {
  const { state, bytesPerSecond, secondsLeft } = follower
  const share = protectedBytes / Math.max(1, pressure.protectedBytes)
  const horizonSeconds = Math.max(horizonSecondsMin, secondsLeft ?? 0)
  const fitting = (share * (pressure.limitBytes - pressure.protectedBytes)) / horizonSeconds
  // At half of the rate at which the follower receives the log, its lag shrinks by the other half.
  const converging = state === 'log' && bytesPerSecond !== null ? bytesPerSecond / 2 : fitting
  return Math.max(converging, (budgetSharePerSecondMin * pressure.budgetBytes) / pressure.shards)
}

/** A token bucket in front of the node's budget. What is subtracted from `bytesLeft` is taken from both. */
export class WriteThrottle implements UncommittedBudget {
  bytesPerSecond = 0
  private readonly node: UncommittedBudget
  private credit = 0
  private refilledAtMs: number

  constructor(node: UncommittedBudget, nowMs: number) {
    this.node = node
    this.refilledAtMs = nowMs
  }

  refill(nowMs: number): void {
    const { bytesPerSecond } = this
    const credit = Math.max(this.credit, -debtSecondsMax * bytesPerSecond)
    const earned = (bytesPerSecond * (nowMs - this.refilledAtMs)) / 1_000
    this.credit = Math.min(credit + earned, burstSeconds * bytesPerSecond)
    this.refilledAtMs = nowMs
  }

  get bytesLeft(): number {
    return Math.min(this.node.bytesLeft, Math.ceil(this.credit))
  }

  set bytesLeft(bytes: number) {
    const spentBytes = this.bytesLeft - bytes
    this.node.bytesLeft -= spentBytes
    this.credit -= spentBytes
  }
}
