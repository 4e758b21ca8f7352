import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { unpack } from '../../../../src/base/lib/packed.ts'
import { runToEnd } from '../../../../src/base/lib/pausable.ts'
import { Slices } from '../../../../src/base/lib/slices.ts'
import type { ReadOptions, ReadRecords } from '../../../../src/cluster/node/streams/ports.ts'
import { keepRecord, recordStamp } from '../../../../src/core/keyspace/streams/record.ts'
import type { RequestContext } from '../../../../src/wire/kafka/api.ts'
import { decodeBatch } from '../../../../src/wire/kafka/records/decode-batch.ts'
import type { FetchSession } from '../../../../src/wire/kafka/records/fetch-session.ts'
import { Fetcher, readCommitted } from '../../../../src/wire/kafka/records/fetcher.ts'
import { batchOf, recordsOf } from './batches.ts'

const values = ['a', 'b', 'c']
const rangeTo = (end: number) => ({ start: 0, visibleEnd: end, stable: end, end })

/** Fetches without waiting, through a replica that has only the first `replicaEnd` of the acknowledged records. */
async function fetchThrough(replicaEnd: number, isolationLevel: number, maxBytes = 10_000) {
  const packed = runToEnd(decodeBatch(batchOf(values))).records.bytes
  const stored = unpack(packed).map(record => keepRecord(record, recordStamp(1, 1)))
  let leaderReads = 0
  const read = async (_: unknown, from: number, { isLinearizable }: ReadOptions): Promise<ReadRecords> => {
    if (isLinearizable) leaderReads++
    const end = isLinearizable ? values.length : replicaEnd
    return {
      ...rangeTo(end),
      stored: Slices.of(stored.slice(from, end)),
      offsets: null,
      next: from,
      lagMs: 0,
    }
  }
  const watched = { ...rangeTo(values.length), location: {}, error: null, reached() {} }
  const cursor = {
    fetchOffset: 0,
    bytesMax: maxBytes,
    errorCode: 0,
    watched,
    batches: null as Buffer[] | null,
  }
  const session = { active: [cursor], watch: { async confirm() {} } } as unknown as FetchSession
  const context = {
    version: 12,
    service: { streams: { find: async () => ({}), read } },
    options: { clock: { now: () => 0 }, messageTimeoutMs: 1_000 },
    memory: { hold() {} },
    connection: {
      newTrace() {},
      pacedRead: (bytes: number, _: unknown, work: (bytes: number) => Promise<void>) => work(bytes),
    },
  } as unknown as RequestContext
  await new Fetcher(session, { isolationLevel, maxWaitMs: 0, minBytes: 1, maxBytes }, context).run()
  return { values: recordsOf(Buffer.concat(cursor.batches!)).map(({ value }) => value), leaderReads }
}

for (const level of [0, readCommitted])
  describe(`a fetch at isolation level ${level}`, () => {
    it('gets from the leader what the nearest replica lacks', async () => {
      for (const end of [0, 1, 2])
        assert.deepEqual(await fetchThrough(end, level), { values, leaderReads: 1 })
    })

    it('does not read from the leader if the replica has all records, or the response is full', async () => {
      assert.deepEqual(await fetchThrough(3, level), { values, leaderReads: 0 })
      assert.deepEqual(await fetchThrough(1, level, 1), { values: ['a'], leaderReads: 0 })
    })
  })
