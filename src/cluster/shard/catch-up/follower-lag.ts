/**
 * The definition of "in sync", which everything that reports or depends on a replica's lag uses.
 *
 * A follower is *in sync* while it responds and applies within 3 s what its leader has applied. One that has fallen *behind* is
 * in sync again once it takes at most 2 s. A new leader's followers are *unconfirmed* until either is known. The bound is a
 * time, because that is how long writes would wait if the follower were suddenly needed for a quorum or had to lead.
 *
 * Time is counted in reviews, so a pause of the leader's own process is not held against its followers.
 */
import type { TransferProgress } from './snapshotter.ts'

export const reviewMs = 500
const behindAfterReviews = 6
const inSyncWithinReviews = 4
/** On a busy link, one shard's acknowledgments can pause for longer than it takes to fall behind. */
const expectedForReviews = 12
export const expectedForMs = expectedForReviews * reviewMs
/** A follower that has made no progress for 30 s no longer counts as catching up. */
const stalledAfterReviews = 60

export type Sync = 'unconfirmed' | 'in_sync' | 'behind'

/** What a follower that is behind is doing. A `waiting` one responds, but has no free download slot or no usable disk. */
export type LagState = 'absent' | 'waiting' | 'snapshot' | 'log'

/** What the leader knows about a follower now. */
export interface Observation {
  readonly isResponsive: boolean
  /** The last index that it has stored, or 0 until the leader has found that out. */
  readonly match: number
  readonly appliedIndex: number
  readonly transfer: TransferProgress | null
}

const followsLog = ({ isResponsive, transfer, match }: Observation) =>
  isResponsive && transfer === null && match > 0

export class FollowerLag {
  sync: Sync = 'unconfirmed'
  /** It is not in sync and has recently made progress, so the entries that it lacks are protected (catch-up.ts). */
  isCatchingUp: boolean
  /** What it lacked at the last measurement. */
  bytes = 0
  /** How fast it receives data, or null until that has been measured. */
  bytesPerSecond: number | null = null
  private seen: Observation = { isResponsive: false, match: 0, appliedIndex: 0, transfer: null }
  private readonly assumedMatch: number
  /** The index that it must reach next. It stays fixed until then, because a moving one might never be reached. */
  private targetIndex: number
  private reviewsSinceTarget = 0
  private reviewsSinceProgress = 0
  /** How fast `bytes` shrinks, given the writes that arrive meanwhile. */
  private gainPerSecond = 0
  private measured: { readonly atMs: number; readonly isSnapshot: boolean } | null = null

  /** `assumedMatch` and `isCatchingUp` are what the previous leader has said about its slowest follower. */
  constructor(leaderIndex: number, assumedMatch: number, isCatchingUp: boolean) {
    this.targetIndex = leaderIndex
    this.assumedMatch = assumedMatch
    this.isCatchingUp = isCatchingUp
  }

  /** Takes the latest facts. It may be called at any time between reviews. */
  observe(now: Observation, leaderIndex: number): void {
    const before = this.seen
    this.seen = now
    const { isResponsive, transfer, appliedIndex } = now
    const follows = followsLog(now)
    if (follows && appliedIndex >= this.targetIndex) {
      const isInTime = this.reviewsSinceTarget <= inSyncWithinReviews || appliedIndex >= leaderIndex
      if (isInTime || this.sync === 'unconfirmed') this.sync = 'in_sync'
      this.targetIndex = leaderIndex
      this.reviewsSinceTarget = 0
    } else if (transfer !== null || this.reviewsSinceTarget > behindAfterReviews) this.sync = 'behind'
    // Reaching the target through a snapshot says nothing about keeping up with the log, however quickly that went.
    if (transfer !== null)
      this.reviewsSinceTarget = Math.max(this.reviewsSinceTarget, inSyncWithinReviews + 1)

    const hasAdvanced = !before.isResponsive || now.match > before.match || appliedIndex > before.appliedIndex
    const isAdvancing = isResponsive && (transfer?.isActive ?? hasAdvanced)
    if (isAdvancing) this.reviewsSinceProgress = 0
    // Progress just before it fell behind counts too. Otherwise its entries could go before its next acknowledgment.
    const wasAdvancing = follows && this.reviewsSinceProgress <= inSyncWithinReviews
    if (this.sync === 'behind' && (isAdvancing || wasAdvancing)) this.isCatchingUp = true
    if (this.sync === 'in_sync' || this.reviewsSinceProgress > stalledAfterReviews) this.isCatchingUp = false
  }

  /** Called once per review, before `observe`. */
  age(): void {
    this.reviewsSinceTarget++
    this.reviewsSinceProgress++
    if (this.sync !== 'in_sync') return
    this.measured = null
    this.bytesPerSecond = null
  }

  /**
   * Whether its next acknowledgment may be on its way: it is not behind, or it responds and has made progress within 6 s. That
   * includes the first one to a new leader, whose probe may wait behind other shards' data.
   */
  get isExpected(): boolean {
    const { isResponsive, transfer } = this.seen
    if (this.sync !== 'behind') return true
    return isResponsive && transfer === null && this.reviewsSinceProgress <= expectedForReviews
  }

  /** The follower needs the entries after this index: directly, or once it has installed its snapshot. */
  get neededAfter(): number {
    const { transfer, match } = this.seen
    return transfer?.index ?? (match > 0 ? match : this.assumedMatch)
  }

  /** The entries after this index are not applied there yet. */
  get lacksAfter(): number {
    const { transfer, match, appliedIndex } = this.seen
    return transfer === null && match > 0 ? appliedIndex : this.neededAfter
  }

  get snapshotBytesLeft(): number {
    return this.seen.transfer?.bytesLeft ?? 0
  }

  get state(): LagState {
    if (!this.seen.isResponsive) return 'absent'
    if (!this.isCatchingUp) return 'waiting'
    return this.seen.transfer === null ? 'log' : 'snapshot'
  }

  /** Updates the rates. `writtenBytes` were added to the leader's log since the previous call. */
  measure(nowMs: number, bytes: number, writtenBytes: number): void {
    const { measured } = this
    const isSnapshot = this.seen.transfer !== null
    const gainedBytes = this.bytes - bytes
    this.bytes = bytes
    this.measured = this.isCatchingUp ? { atMs: nowMs, isSnapshot } : null
    if (!this.isCatchingUp || measured?.isSnapshot !== isSnapshot || nowMs <= measured.atMs) {
      this.bytesPerSecond = null
      return
    }
    const perSecond = 1_000 / (nowMs - measured.atMs)
    const weight = this.bytesPerSecond === null ? 1 : 1 / 4
    const average = (old: number, sample: number) => old + weight * (sample * perSecond - old)
    this.bytesPerSecond = average(this.bytesPerSecond ?? 0, Math.max(0, gainedBytes + writtenBytes))
    this.gainPerSecond = average(this.gainPerSecond, gainedBytes)
  }

  /** Null if there is no estimate: the follower is not gaining, or it is installing its snapshot. */
  get secondsLeft(): number | null {
    const { bytesPerSecond, gainPerSecond, snapshotBytesLeft } = this
    if (bytesPerSecond === null || bytesPerSecond < 1) return null
    if (this.seen.transfer === null) return gainPerSecond < 1 ? null : this.bytes / gainPerSecond
    // Unlike the log, a snapshot does not grow, so its download ends even if the writers are faster.
    return snapshotBytesLeft === 0 ? null : snapshotBytesLeft / bytesPerSecond
  }
}
