/**
 * The entries with which a leader enforces the size limit of a database (node/eviction), and the reads that report on it.
 *
 * The limit is in the meta shard, and a leader may have an old copy of it. Each shard therefore stores the revision that it
 * follows, and an eviction names the one under which its keys were chosen. A change is acknowledged only after DATABASE.LIMIT is
 * applied in all shards of the database, so an eviction under the old limit is either applied before that, or does nothing.
 */

import { isError } from '../../../base/errors.ts'
import { type Bytes, fromUtf8, toLatin1 } from '../../../base/lib/bytes.ts'
import { DatabaseSize } from '../../keyspace/eviction/size.ts'
import type { Keyspace } from '../../keyspace/keyspace.ts'
import { limits } from '../../keyspace/limits.ts'
import { getPaged } from '../../keyspace/rows/row-store.ts'
import { endOf, prefixes, readCount, systemRows, writeCount, writeNumber } from '../../keyspace/rows/rows.ts'
import { randomKey } from '../../keyspace/scan.ts'
import { read, write } from '../command.ts'
import { bytesHeld } from '../keys/memory.ts'
import { count, done, nil } from '../shared/replies.ts'
import { sumCounts } from '../shared/scatter.ts'
import { amountOf } from '../shared/stream-arguments.ts'

// An operator must be able to shrink a cache when the disks are full.
const ofLeader = { keys: 'none', isInternal: true, frees: true } as const
const ofShards = { keys: 'every-shard', mayBeAtomic: false } as const

/** In the row of the limit, a byte after the revision says whether eviction is on. */
const evictsAt = 8

export const setLimit = write({
  ...ofLeader,
  name: 'DATABASE.LIMIT',
  summary: 'Adopts a revision of the limit, and starts or stops keeping the size',
  usage: 'revision is-limited rows evicts',
  run({ rows, keys }, args) {
    const revision = amountOf(args[0]!, 'revision')
    const isLimited = amountOf(args[1]!, 'flag') === 1
    if (revision <= readCount(rows, systemRows.limit)) return done
    const limit = new Uint8Array(evictsAt + 1)
    writeNumber(limit, 0, revision)
    limit[evictsAt] = amountOf(args[3]!, 'flag')
    rows.put(systemRows.limit, limit)
    if (isLimited !== (DatabaseSize.load(rows)?.isWanted ?? false))
      new DatabaseSize(rows, keys.flushedBefore, isLimited).advance(
        amountOf(args[2]!, 'rows'),
        limits.sweepBytesMax,
      )
    return done
  },
})

export const countSize = write({
  ...ofLeader,
  name: 'DATABASE.COUNT',
  summary: 'Adds further rows that were written before the limit to the size',
  usage: 'rows',
  run({ rows }, args) {
    DatabaseSize.load(rows)?.advance(amountOf(args[0]!, 'rows'), limits.sweepBytesMax)
    return done
  },
})

export const evict = write({
  ...ofLeader,
  name: 'DATABASE.EVICT',
  summary: 'Deletes the keys that are not locked and were not written after a revision',
  usage: 'limit-revision revision key [key …]',
  events: () => 'evicted',
  run(keyspace, args) {
    const { rows, keys } = keyspace
    if (amountOf(args[0]!, 'revision') !== readCount(rows, systemRows.limit)) return count(0)
    const chosenAt = amountOf(args[1]!, 'revision')
    let evicted = 0
    for (let i = 2; i < args.length; i++) {
      const name = toLatin1(args[i]!)
      const header = keys.isLocked(name) ? undefined : keys.load(name)
      if (header === undefined || header.revision > chosenAt) continue
      if (!keys.isExpired(header.expiresAtMs)) evicted++
      keys.remove(name, header)
    }
    writeCount(rows, systemRows.evicted, readCount(rows, systemRows.evicted) + evicted)
    return count(evicted)
  },
})

export const evictions = read({
  ...ofShards,
  name: 'DATABASE.EVICTIONS',
  summary:
    'Returns the number of keys that were ever evicted from the selected database, or nil while eviction is on',
  usage: '',
  // It reveals no key, and every caller that may import keys needs it.
  rights: { kind: 'keys', first: [], others: [] },
  gather: parts => (parts.some(({ reply }) => reply.kind === 'nil') ? nil : sumCounts(parts)),
  run: ({ rows }) =>
    rows.get(systemRows.limit)?.[evictsAt] === 1 ? nil : count(readCount(rows, systemRows.evicted)),
})

export interface ShardUsage {
  readonly limitRevision: number
  readonly keys: number
  /** Null unless the shard has counted them. */
  readonly bytes: number | null
  readonly evictedKeys: number
}

export const usage = read({
  ...ofShards,
  name: 'DATABASE.USAGE',
  summary: 'Returns the ShardUsage of one shard as JSON',
  usage: '',
  isInternal: true,
  isRouted: true,
  gather: parts => ({ kind: 'list', items: parts.map(({ reply }) => (reply.kind === 'value' ? reply : {})) }),
  run({ rows, keyCount }) {
    const size = DatabaseSize.load(rows)
    const found: ShardUsage = {
      limitRevision: readCount(rows, systemRows.limit),
      keys: keyCount,
      bytes: size?.isComplete ? size.bytes : keyCount === 0 ? 0 : null,
      evictedKeys: readCount(rows, systemRows.evicted),
    }
    return { kind: 'value', value: fromUtf8(JSON.stringify(found)) }
  },
})

export const sampleLimits = { bytesMax: 2 * 1024 * 1024, elementsMax: 32 }

export const sampleSize = read({
  ...ofShards,
  name: 'DATABASE.SAMPLE',
  summary: 'Estimates the size in one shard from random keys',
  usage: 'keys',
  isInternal: true,
  isRouted: true,
  gather: sumCounts,
  run(keyspace, args) {
    const { keys, rows, keyCount, random } = keyspace
    // An estimate is not worth a wait for a transaction or for a clock entry.
    keys.onAccess = keys.wallNowMs = null
    const wanted = Math.min(keyCount, amountOf(args[0]!, 'keys'))
    const all =
      wanted === keyCount && keys.flushedBefore === 0
        ? rows.range(prefixes.header, endOf(prefixes.header))
        : null
    let [sampled, bytes, readBytes] = [0, 0, 0]
    for (; sampled < wanted && readBytes < sampleLimits.bytesMax; sampled++) {
      const key = all === null ? randomKey(keys, random.below(2 ** 32)) : all.next()?.name.subarray(1)
      if (key === undefined) break
      bytes += estimateOf(keyspace, key)
      readBytes += getPaged(rows, prefixes.header + toLatin1(key))!.length
    }
    return count(sampled === 0 ? 0 : Math.round((bytes / sampled) * keyCount))
  },
})

function estimateOf(keyspace: Keyspace, key: Bytes): number {
  try {
    return key.length + bytesHeld(keyspace, key, sampleLimits.elementsMax)
  } catch (error) {
    if (!isError(error, 'DAMAGED_KEY')) throw error
    return key.length
  }
}

export const evictionCommands = [setLimit, countSize, evict, evictions, usage, sampleSize]
