/**
 * A node's part in continuous backup. The writer of an archive (archive/archiver.ts) calls one node, which passes the call to all others.
 * Each call fetches the next entries, and also reports what the archive has stored, so that every node can free those entries.
 */

import { invalid, notReady, RoundhouseError } from '../../../base/errors.ts'
import { type Bytes, emptyBytes, fromUtf8, toUtf8 } from '../../../base/lib/bytes.ts'
import { sum } from '../../../base/lib/lists.ts'
import { isCount } from '../../../base/lib/shape.ts'
import type { ArchiveGapRequest, OpenArchiveRequest } from '../../../core/metadata/archives.ts'
import { membersOf, metaGroup } from '../../../core/metadata/metadata.ts'
import type { Member } from '../../../core/raft/member.ts'
import {
  bytesOfExcerpts,
  decodeExcerpts,
  encodeExcerpts,
  type LogPosition,
  type ReadExcerpt,
} from '../../shard/archive/excerpts.ts'
import type { Replica } from '../../shard/replica/replica.ts'
import type { ArchiveStatus } from '../control/ports.ts'
import { Component } from '../part.ts'
import { type Call, type CallResult, executeAt, plainCall, type Session } from '../ports.ts'
import { presentIds, requireAddress, requireJoined } from '../require.ts'
import { type ArchiveOptions, confirmMsMax, LocalLogs, shardEpochOf } from './local-logs.ts'

/** The node-to-node command. Its argument is a `NodeRequest` in JSON, and its reply is encoded excerpts. */
export const readLogsCommand = 'ARCHIVE.READ'

export interface ReadLogsRequest {
  readonly id: string
  readonly writer: number
  /** The last position that the archive has stored durably, by log. Empty if the writer cannot read its files. */
  readonly positions: readonly LogPosition[]
  /** The time through which the archive is complete, or 0. */
  readonly throughMs: number
  /** What keeps the writer from storing entries, or an empty text. If there is an error, no entries are returned. */
  readonly error: string
}

interface NodeRequest extends ReadLogsRequest {
  readonly bytesMax: number
  /** The logs whose leaders lack the next entry. */
  readonly wanted?: readonly number[]
}

interface Report extends Omit<ReadLogsRequest, 'id'> {
  readonly firstSeenMs: number
}

const responseBytes = 8 * 1024 * 1024
/** Each node returns at least one entry, which can be large. The entries beyond this limit are left for the next call. */
const responseBytesMax = 32 * 1024 * 1024
const peerMsMax = confirmMsMax + 2_000
/** The longest that a move waits for an archive, and that a doubling waits for one that makes no progress. */
const removalMsMax = 30_000

export class Archives extends Component<ArchiveOptions> {
  private readonly logs = new LocalLogs(this.options)
  private readonly reports = new Map<string, Report>()
  private readonly removals = new WeakMap<Replica, { readonly operation: number; readonly untilMs: number }>()
  private finishing = { progress: '', untilMs: 0 }

  /** Throws WRONG_CLUSTER for another cluster's ID. A cluster that replaces a lost one at its address repeats its indexes and terms. */
  requireCluster(theirs: string): void {
    const ours = requireJoined(this.options.metadata()).clusterId
    if (theirs !== ours) throw new RoundhouseError('WRONG_CLUSTER', { ours, theirs })
  }

  /** Makes the caller the only writer of the archive, and returns the caller's writer number. */
  async open(request: OpenArchiveRequest, session: Session | null = null): Promise<number> {
    const plan = () => ({ command: 'META.ARCHIVE.OPEN', request })
    return (await this.options.decide<{ writer: number }>(session, plan)).response.writer
  }

  async noteGap(request: ArchiveGapRequest, session: Session | null = null): Promise<void> {
    await this.options.decide(session, () => ({ command: 'META.ARCHIVE.GAP', request }))
  }

  async remove(id: string, session: Session | null = null): Promise<void> {
    await this.options.decide(session, () => ({ command: 'META.ARCHIVE.REMOVE', request: { id } }))
  }

  /** Returns at most one excerpt per log, encoded. A log without a reachable leader has none. Throws ARCHIVE_TAKEN. */
  async read(request: ReadLogsRequest): Promise<Bytes> {
    const metadata = requireJoined(this.options.metadata())
    // Only a writer that has opened the archive may read, and the other nodes rely on this check.
    if (metadata.epoch < request.writer) throw notReady('its cluster metadata does not have this writer yet')
    this.note(request)
    const { doublings = 0, doubling } = metadata
    const behind = doublings - shardEpochOf(request.positions, metadata)
    const byLog = new Map<number, ReadExcerpt>()
    const merge = (excerpts: readonly ReadExcerpt[]) => {
      for (const excerpt of excerpts) {
        const other = byLog.get(excerpt.log)
        if (other === undefined || rankOf(excerpt) > rankOf(other)) byLog.set(excerpt.log, excerpt)
      }
    }
    merge(await this.readEverywhere(request))
    // The parents are destroyed when their doubling finishes, so a writer that still follows their logs has lost entries. A writer that has
    // no position yet loses nothing, and reads the shard count again.
    const [last] = request.positions
    if (behind > (doubling?.phase === 'splitting' ? 1 : 0) && last!.index > 0)
      merge([
        {
          log: 0,
          last: last!,
          clockMs: 0,
          entries: emptyBytes,
          node: this.options.nodeId,
          state: 'lost',
          throughMs: 0,
        },
      ])
    // A leader that has joined the shard with a snapshot lacks entries that the older replicas still have.
    const wanted = [...byLog.values()].flatMap(({ log, state }) => (state === 'missing' ? [log] : []))
    const others = wanted.length === 0 ? [] : await this.readEverywhere(request, wanted)
    merge(others)
    for (const excerpt of wanted.map(log => byLog.get(log)!)) {
      // The entries are lost only if every member reports them missing. One that is silent, or still applying its log, may have them.
      const lacks = ({ node }: Member) =>
        others.some(each => each.log === excerpt.log && each.node === node && each.state === 'missing')
      // A parent has the members of its first child. If its loss went unreported, the doubling would wait for this archive in vain.
      const group = excerpt.log === request.positions.length - 1 ? metaGroup : excerpt.log << behind
      if (excerpt.state === 'missing' && behind >= 0 && membersOf(metadata.shards.get(group)!).every(lacks))
        byLog.set(excerpt.log, { ...excerpt, state: 'lost' })
    }
    let bytes = 0
    const fitting = [...byLog.values()].map((excerpt): ReadExcerpt => {
      // Empty excerpts do not count, so the first one with entries always fits.
      if (excerpt.entries.length === 0) return excerpt
      const isOver = bytes > responseBytesMax
      bytes += bytesOfExcerpts([excerpt])
      const last = request.positions[excerpt.log]!
      return isOver ? { ...excerpt, last, entries: emptyBytes, state: 'more', throughMs: 0 } : excerpt
    })
    return encodeExcerpts(fitting)
  }

  private async readEverywhere(request: ReadLogsRequest, wanted?: readonly number[]) {
    const { metadata, nodeId, isDown, peers, addressOf } = this.options
    const members = presentIds(requireJoined(metadata()))
    const bytesMax = request.error === '' ? Math.ceil(responseBytes / members.length) : 0
    const args = [fromUtf8(JSON.stringify({ ...request, bytesMax, wanted }))]
    const call = { ...plainCall(readLogsCommand, args, peerMsMax), forward: false, hops: 1 }
    const readAt = async (node: string) => {
      if (node === nodeId) return await this.logs.read(request.positions, bytesMax, wanted)
      if (isDown(node)) return []
      try {
        const { reply } = await executeAt(peers, requireAddress(node, addressOf(node)), call)
        return reply.kind === 'value' ? decodeExcerpts(reply.value) : []
      } catch {
        // The node's logs are read in a later call, from that node or from their next leaders.
        return []
      }
    }
    return (await Promise.all(members.map(readAt))).flat()
  }

  /** Serves `readLogsCommand`. */
  async serve({ args }: Call): Promise<CallResult> {
    const request = JSON.parse(toUtf8(args[0]!)) as NodeRequest
    this.note(request)
    const excerpts = await this.logs.read(request.positions, request.bytesMax, request.wanted)
    return { reply: { kind: 'value', value: encodeExcerpts(excerpts) }, revision: 0, lagMs: 0 }
  }

  /** A writer that was replaced must not free entries, because its successor may not have seen its last writes. */
  private note({ id, writer, positions, throughMs, error }: ReadLogsRequest): void {
    const metadata = requireJoined(this.options.metadata())
    const { archives = [], epoch, settings } = metadata
    if (positions.length > 0 && !isCount(shardEpochOf(positions, metadata)))
      throw invalid('positions', `none, or ${settings.shardCount + 1}`)
    // A writer's number is the epoch at which it was recorded. This copy of the metadata may be older.
    if (epoch >= writer && archives.find(each => each.id === id)?.writer !== writer)
      throw new RoundhouseError('ARCHIVE_TAKEN', { id })
    for (const known of this.reports.keys())
      if (known !== id && !archives.some(each => each.id === known)) this.reports.delete(known)
    const before = this.reportOf(id)
    if (writer < before.writer) throw new RoundhouseError('ARCHIVE_TAKEN', { id })
    this.reports.set(id, {
      writer,
      error,
      firstSeenMs: before.firstSeenMs,
      positions: positions.length === 0 ? before.positions : positions,
      throughMs: throughMs || before.throughMs,
    })
  }

  private reportOf(id: string): Report {
    const firstSeenMs = this.options.clock.now()
    if (!this.reports.has(id))
      this.reports.set(id, { writer: 0, positions: [], throughMs: 0, error: '', firstSeenMs })
    return this.reports.get(id)!
  }

  /** The index through which every archive has the group's log. Whatever a node does not know yet counts as not archived. */
  archivedIndex({ group, shardEpoch }: Pick<Replica, 'group' | 'shardEpoch'>): number {
    const metadata = this.options.metadata()
    if (metadata === null) return 0
    let index = Number.POSITIVE_INFINITY
    for (const { id } of metadata.archives ?? []) {
      const positions = this.reports.get(id)?.positions ?? []
      // An archive that has reached the children has the whole logs of their parents. Until then, it has nothing of the children's logs.
      const ahead = group === metaGroup ? 0 : shardEpochOf(positions, metadata) - shardEpoch
      const position = ahead === 0 ? positions.at(group === metaGroup ? -1 : group) : undefined
      if (!(ahead > 0)) index = Math.min(index, position?.index ?? 0)
    }
    return index
  }

  /** Whether a leader should wait before it removes a member, which may have the last copy of entries that are not archived. */
  delaysRemoval(leader: Replica, operation: number): boolean {
    if (this.archivedIndex(leader) + 1 >= leader.raft.firstIndex) return false
    const nowMs = this.options.clock.now()
    // An operation waits once, however many members it removes.
    if (this.removals.get(leader)?.operation !== operation)
      this.removals.set(leader, { operation, untilMs: nowMs + removalMsMax })
    return nowMs < this.removals.get(leader)!.untilMs
  }

  /** Whether the meta leader should wait before it has the parents destroyed, because an archive has not reached their children. */
  delaysFinish(): boolean {
    const metadata = requireJoined(this.options.metadata())
    const behind = (metadata.archives ?? [])
      .map(({ id }) => this.reportOf(id).positions)
      .filter(({ length }) => length <= metadata.settings.shardCount)
    // Only the parents' logs count as progress. They have ended, so the wait is bounded.
    const progress = `${metadata.doublings} ${sum(behind.flatMap(each => each.slice(0, -1).map(({ index }) => index)))}`
    const nowMs = this.options.clock.now()
    if (progress !== this.finishing.progress) this.finishing = { progress, untilMs: nowMs + removalMsMax }
    return behind.length > 0 && nowMs < this.finishing.untilMs
  }

  status(): ArchiveStatus[] {
    const { metadata, clock, timeMs } = this.options
    return (metadata()?.archives ?? []).map(({ id, location, coverage }) => {
      const { throughMs, error, firstSeenMs } = this.reportOf(id)
      const behindMs = throughMs === 0 ? clock.now() - firstSeenMs : timeMs() - throughMs
      const lagMs = Math.max(0, Math.round(behindMs))
      return { id, location, throughMs: throughMs || null, lagMs, state: coverage ?? 'starting', error }
    })
  }
}

/** Ranks the excerpts of one log. An excerpt with the next entries beats one that lacks them, and `lost` or `diverged` beats both. */
function rankOf({ state, throughMs }: ReadExcerpt): number {
  if (state === 'lost' || state === 'diverged') return Number.POSITIVE_INFINITY
  return state === 'missing' ? -1 : throughMs
}
