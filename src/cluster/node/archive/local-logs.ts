/** Reads committed entries for an archive from this node's journal. */

import { isError } from '../../../base/errors.ts'
import { emptyBytes } from '../../../base/lib/bytes.ts'
import { type ClusterMetadata, metaGroup } from '../../../core/metadata/metadata.ts'
import { fingerprintOf } from '../../../core/raft/fingerprint.ts'
import type { Entry } from '../../../core/raft/types.ts'
import {
  imageOf,
  type LogPosition,
  packEntries,
  type ReadExcerpt,
  timestampOf,
} from '../../shard/archive/excerpts.ts'
import type { Journal } from '../../shard/ports.ts'
import type { Replica } from '../../shard/replica/replica.ts'
import { Component } from '../part.ts'
import type { NodeContext } from '../routing/context.ts'
import { confirmedIndex } from '../routing/own-reads.ts'

/** A shard that has no quorum delays the entries of the others by this much. */
export const confirmMsMax = 1_000
/** Each entry may take a read of the journal on the main thread. */
const entriesMax = 4_096

/** The most entries that are searched backward for the last one with a timestamp. */
const unstampedMax = 16

/** What is left of one response. */
interface Budget {
  bytes: number
  entries: number
}

interface Source {
  readonly log: number
  readonly replica: Replica
  readonly position: LogPosition
  /** A time at which the replica was the leader, or 0 if none is confirmed. The replica has applied every write acknowledged by then. */
  readonly confirmedMs: number
}

/** The shard epoch in which the cluster has as many logs as there are positions. It is negative or no integer if no epoch fits. */
export const shardEpochOf = (
  positions: readonly LogPosition[],
  { settings, doublings = 0 }: ClusterMetadata,
) => doublings + Math.log2((positions.length - 1) / settings.shardCount)

export type ArchiveOptions = NodeContext & { readonly journal: Journal }

export class LocalLogs extends Component<ArchiveOptions> {
  /** The last position that each replica was compared with. */
  private readonly compared = new WeakMap<
    Replica,
    { readonly position: LogPosition; readonly differs: boolean }
  >()
  private turn = 0

  /**
   * Returns what follows `positions` in the logs that this node leads or, given `wanted`, in its replicas of those logs. With a
   * `bytesMax` of 0, it only finds out whether the entries exist. A parent that has applied its last entry needs no leader.
   */
  async read(
    positions: readonly LogPosition[],
    bytesMax: number,
    wanted?: readonly number[],
  ): Promise<ReadExcerpt[]> {
    const { host, metadata } = this.options
    const shardEpoch = shardEpochOf(positions, metadata()!)
    const finding = positions.flatMap((position, log) => {
      const replica =
        log === positions.length - 1 ? host.group(metaGroup) : host.replicas.ofGroup(log, shardEpoch)
      if (replica === undefined) return []
      // A replica compares its first position at once, because the entries through it may now be freed.
      if (!this.compared.has(replica) && position.index <= replica.appliedIndex)
        this.differs(replica, position)
      if (!(wanted?.includes(log) ?? (replica.isLeader || replica.children !== null))) return []
      return this.confirm(replica).then(confirmedMs => ({ log, replica, position, confirmedMs }))
    })
    const sources = (await Promise.all(finding)).filter(
      ({ replica }) =>
        !host.isStopped &&
        host.replica(replica.id) === replica &&
        replica.halted === null &&
        !replica.isDiverged,
    )
    // The logs share the response evenly, and take turns at going first. That keeps them level: if transactions connect two logs, a
    // roll-forward must hold in memory the entries that one has ahead of the other.
    sources.push(...sources.splice(0, this.turn++ % Math.max(1, sources.length)))
    const isBehind = ({ replica, position }: Source) => position.index < replica.appliedIndex
    let behind = sources.filter(isBehind).length
    const budget = { bytes: bytesMax, entries: entriesMax }
    return sources.flatMap(source => this.excerptOf(source, budget, isBehind(source) ? behind-- : 1) ?? [])
  }

  private async confirm(replica: Replica): Promise<number> {
    // The time is taken first. A write that is acknowledged later in the same millisecond may be missing.
    const nowMs = replica.isLeader && replica.children === null ? replica.stampMs() : null
    if (nowMs === null) return 0
    return await confirmedIndex(this.options, replica, confirmMsMax).then(
      () => nowMs - 1,
      () => 0,
    )
  }

  /** Takes one of `shares` of the budget. Returns null if the replica can say nothing about the position. */
  private excerptOf(source: Source, budget: Budget, shares: number): ReadExcerpt | null {
    const { log, replica, position, confirmedMs } = source
    const { appliedIndex, appliedTerm, logClockMs } = replica
    const excerptOf = (state: ReadExcerpt['state'], last = position, throughMs = 0, entries = emptyBytes) =>
      ({ log, last, clockMs: logClockMs, entries, node: this.options.nodeId, state, throughMs }) as const
    const hasSplit = replica.children !== null
    if (position.index === 0)
      return confirmedMs > 0 || hasSplit
        ? excerptOf('current', { index: appliedIndex, term: appliedTerm })
        : null
    // `recover --unsafe` and an old volume take committed entries away, or put others in their place.
    if (position.index > appliedIndex) return confirmedMs > 0 || hasSplit ? excerptOf('diverged') : null
    if (this.differs(replica, position)) return excerptOf('diverged')
    const term = this.options.journal.term(replica.id, position.index)
    if (term === undefined) return replica.isInstalling ? null : excerptOf('missing')
    if (term !== position.term) return excerptOf('diverged')
    if (position.index === appliedIndex && hasSplit) return excerptOf('split')
    // A follower that has nothing further must not hide that the leader lacks the next entry.
    if (position.index === appliedIndex)
      return confirmedMs === 0 ? null : excerptOf('current', position, confirmedMs)

    const entries = this.entriesAfter(source, budget, shares)
    if (entries === null) return excerptOf('missing')
    const last = entries.at(-1)
    if (last === undefined) return excerptOf('more')
    const image = imageOf(last)
    if (image !== null && !this.options.host.images.has(image.id)) return excerptOf('missing')
    const state = image !== null ? 'image' : last.index < appliedIndex ? 'more' : 'current'
    // A write that was acknowledged before an entry got its timestamp is before that entry in the log.
    const throughMs =
      state === 'current' && confirmedMs > 0 ? confirmedMs : Math.max(0, timestampOf(last) - 1)
    return excerptOf(state, { index: last.index, term: last.term }, throughMs, packEntries(entries))
  }

  /** Whether the replica has applied another entry at the position. False if it has freed that entry since an earlier call. */
  private differs(replica: Replica, position: LogPosition): boolean {
    const { index, fingerprint = 0, clockMs = 0 } = position
    if (index === 0 || (fingerprint === 0 && clockMs === 0)) return false
    const known = this.compared.get(replica)
    if (
      known?.position.index === index &&
      known.position.fingerprint === fingerprint &&
      known.position.clockMs === clockMs
    )
      return known.differs
    let differs = false
    if (fingerprint !== 0) {
      const entry = this.entryAt(replica, index)
      differs = entry !== null && fingerprintOf(entry.data) !== fingerprint
    } else {
      // The position is the start of a run, or an entry without content. The writes of a later history have later timestamps.
      let stampMs = 0
      for (let at = index; stampMs === 0 && at > index - unstampedMax; at--) {
        const entry = this.entryAt(replica, at)
        if (entry === null) break
        stampMs = timestampOf(entry)
      }
      differs = stampMs > clockMs
    }
    this.compared.set(replica, { position, differs })
    return differs
  }

  /** Returns null if the entry was freed or is damaged. */
  private entryAt({ id, raft, isInstalling, halted }: Replica, index: number): Entry | null {
    const { journal } = this.options
    if (isInstalling || halted !== null || index < raft.firstIndex) return null
    if (journal.term(id, index - 1) === undefined || journal.term(id, index) === undefined) return null
    try {
      return journal.entries(id, index, index + 1, 0)[0]!
    } catch (error) {
      if (isError(error, 'CORRUPT')) return null
      throw error
    }
  }

  /** Returns the next entries, or null if the journal is damaged. The entry of an image is always returned alone. */
  private entriesAfter({ replica, position }: Source, budget: Budget, shares: number): Entry[] | null {
    if (budget.bytes <= 0 || budget.entries <= 0) return []
    const [from, bytesMax] = [position.index + 1, Math.ceil(budget.bytes / shares)]
    const wanted = Math.min(replica.appliedIndex + 1, from + Math.ceil(budget.entries / shares))
    // Old entries are loaded by another thread, and follow in the next response.
    const to = this.options.journal.loadedEnd(replica.id, from, wanted, bytesMax, () => {})
    if (to === from) return []
    try {
      const entries = this.options.journal.entries(replica.id, from, to, bytesMax)
      budget.entries -= entries.length
      for (const { data } of entries) budget.bytes -= data.length
      const imageAt = entries.findIndex(entry => imageOf(entry) !== null)
      return imageAt === -1 ? entries : entries.slice(0, Math.max(1, imageAt))
    } catch (error) {
      if (isError(error, 'CORRUPT')) return null
      throw error
    }
  }
}
