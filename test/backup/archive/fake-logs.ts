/** A cluster that starts with two shards, reduced to the positions of its logs. */
import type { Header } from '../../../src/backup/archive/format.ts'
import type { ArchiveSource } from '../../../src/backup/archive/ports.ts'
import { RoundhouseError } from '../../../src/base/errors.ts'
import type { Clock } from '../../../src/base/lib/clock.ts'
import {
  type Excerpt,
  encodeExcerpts,
  inherited,
  packEntries,
  positionAfter,
  type ReadExcerpt,
} from '../../../src/cluster/shard/archive/excerpts.ts'
import { encodeEnvelope } from '../../../src/core/commands/machine/envelope.ts'
import { clockEnvelope } from '../../../src/core/commands/machine/machine.ts'

export const clusterId = 'c1'

export const positionsAt = (...indexes: number[]) => indexes.map(index => ({ index, term: 1 }))

/** As release 0.7.0 writes it. */
export const headerOf = (sequence: number): Header => ({
  format: 1,
  cluster_id: clusterId,
  archive_id: 'a',
  run: 'ab',
  sequence,
  previous_bytes: 0,
  through_ms: 0,
  positions: positionsAt(1, 1, 1),
})

/** The entries [first, last] of a log. */
export function excerptOf(
  log: number,
  first: number,
  last: number,
  stampOf = (_index: number) => 0,
): Excerpt {
  const entries = Array.from({ length: last + 1 - first }, (_, i) => ({
    index: first + i,
    term: 1,
    kind: 'normal' as const,
    data: encodeEnvelope(clockEnvelope(stampOf(first + i))),
  }))
  return { log, last: { index: last, term: 1 }, clockMs: stampOf(last), entries: packEntries(entries) }
}

export class FakeLogs implements ArchiveSource {
  readonly clusterId = clusterId
  /** By log: the last entry, and the last one that the nodes have freed. */
  readonly last = [1, 1, 1]
  readonly freed = [0, 0, 0]
  /** The logs that have no leader, and those whose next entry only a silent node may have. */
  readonly leaderless = new Set<number>()
  readonly missing = new Set<number>()
  readonly gaps: (string | undefined)[] = []
  reported: Parameters<ArchiveSource['read']>[0] | null = null
  private readonly clock: Clock
  /** The timestamp of each entry that `write` has added, by log and index. */
  private stamps = new Map<string, number>()
  private writer = 0
  /** The logs as they were before the last doubling, until it ends. */
  parents: FakeLogs | null = null

  constructor(clock: Clock) {
    this.clock = clock
  }

  write(log: number): void {
    this.stamps.set(`${log} ${++this.last[log]!}`, Math.floor(this.clock.wall()))
  }

  double(): void {
    this.parents = this.clone()
    const logCount = 2 * this.last.length - 1
    const origins = inherited([...this.last.keys()], logCount)
    for (const list of [this.last, this.freed]) list.splice(0, list.length, ...inherited(list, logCount))
    const stampOf = (log: number) => this.parents!.stamps.get(`${origins[log]} ${this.last[log]}`) ?? 0
    this.stamps = new Map(this.last.map((last, log) => [`${log} ${last}`, stampOf(log)]))
  }

  /** A cluster that starts from a copy of this one's volumes. */
  clone(): FakeLogs {
    const clone = new FakeLogs(this.clock)
    clone.last.splice(0, clone.last.length, ...this.last)
    clone.stamps = new Map(this.stamps)
    clone.writer = this.writer
    return clone
  }

  shardCount = async () => this.last.length - 1

  open = async () => ++this.writer

  read: ArchiveSource['read'] = async request => {
    if (request.writer !== this.writer) throw new RoundhouseError('ARCHIVE_TAKEN', { id: request.id })
    this.reported = request
    const { length } = request.positions
    const logs = length < this.last.length ? (this.parents ?? this) : this
    const excerpts = request.positions.flatMap(({ index, fingerprint }, log): ReadExcerpt[] => {
      if (this.leaderless.has(log)) return []
      const last = logs.last[log]!
      const stampOf = (at: number) => logs.stamps.get(`${log} ${at}`) ?? 0
      const none = { ...excerptOf(log, index + 1, index), node: 'node1', throughMs: 0 }
      if (length < logs.last.length) return index === 0 ? [] : [{ ...none, state: 'lost' }]
      if (index === 0) return [{ ...none, last: { index: last, term: 1 }, state: 'current' }]
      const own = positionAfter(excerptOf(log, index, index, stampOf)).fingerprint
      if (index > last || (fingerprint && fingerprint !== own)) return [{ ...none, state: 'diverged' }]
      if (logs !== this && log < length - 1 && index === last) return [{ ...none, state: 'split' }]
      if (index < this.freed[log]!) return [{ ...none, state: 'lost' }]
      if (this.missing.has(log)) return [{ ...none, state: 'missing' }]
      return [
        {
          ...none,
          ...excerptOf(log, index + 1, last, stampOf),
          state: 'current',
          throughMs: this.clock.wall(),
        },
      ]
    })
    return encodeExcerpts(excerpts)
  }

  noteGap: ArchiveSource['noteGap'] = async ({ why }) => void this.gaps.push(why)

  readChunk: ArchiveSource['readChunk'] = () => Promise.reject(new Error('there are no images'))
}
