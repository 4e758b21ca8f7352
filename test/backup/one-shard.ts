/** Backs up and restores a single shard without a cluster. */
import { dump } from '../../src/backup/dump/dump.ts'
import { type TimedRecord, WriteBack, type WriteTarget } from '../../src/backup/restore/write-back.ts'
import type { RowStore } from '../../src/core/keyspace/rows/row-store.ts'
import { encodeRecord } from '../../src/core/keyspace/streams/record.ts'
import { Shard } from '../core/commands/shard.ts'

/** Stream names by ID, as in the catalog. */
const streams = new Map([[1, 's']])

/** Normalizes lines for comparison: a compacted partition without gaps is equivalent to an uncompacted one. */
export const comparable = (lines: readonly string[]) =>
  lines.map(line => line.replace(',"compacted":true', ''))

/** Returns the backup lines of keys and records, without the values that a cluster reassigns on restore. */
export function linesOf(rows: RowStore): string[] {
  const counts = { keys: 0, places: 0, records: 0, groups: 0 }
  return [...dump(rows, streams, counts)].filter(line => !/^\{"(group|namespace|fence)"/.test(line))
}

/** The stream `sN` gets the ID N, and `s` gets 1. */
export async function restored(
  lines: readonly string[],
  clockMs: number,
  hasGeoObjects = false,
): Promise<Shard> {
  const shard = new Shard()
  shard.nowMs = clockMs
  const locate = (stream: string, partition: number) => [
    `${stream}/${partition}`,
    stream.slice(1) || '1',
    String(partition),
  ]
  const target: WriteTarget = {
    run: async (command, args) => shard.call(command, ...args),
    load: async keys => {
      const letters = shard.call('KEY.LOAD', ...keys.flat()) as string
      return Array.from(letters, letter => (letter === 'w' ? 'keys' : letter === 'k' ? 'kept' : 'expired'))
    },
    rangeOf: async (stream, partition) => {
      const [start, end] = (shard.call('STREAM.INFO', ...locate(stream, partition)) as string[]).map(Number)
      return { start: start!, end: end! }
    },
    copy: async (stream, partition, offset, records, offsets) => {
      const parts = records.flatMap((record, i) => {
        const timed = [String(record.timestampMs), encoded(record)]
        return offsets === null ? timed : [String(offsets[i]), ...timed]
      })
      shard.call(
        offsets === null ? 'STREAM.COPY' : 'STREAM.PLACE',
        ...locate(stream, partition),
        String(offset),
        ...parts,
      )
    },
    truncate: async (stream, partition, before) =>
      void shard.call('STREAM.TRIM', ...locate(stream, partition), String(before)),
    produce: () => Promise.reject(new Error('a backup has no record without an offset')),
  }
  const selection = {
    key: (name: Buffer) => name,
    stream: (name: string) => name,
    hasGeoObjects,
  }
  const counts = { keys: 0, places: 0, records: 0, expired: 0, kept: 0 }
  await new WriteBack(target, selection, 'replace', counts).write(
    (async function* () {
      yield* lines
    })(),
  )
  return shard
}

const encoded = ({ value, key, headers, type }: TimedRecord) =>
  encodeRecord({ value, key: key ?? null, headers, type })
