/** A destination, and another cluster whose Kafka port stands for a Kafka. */
import assert from 'node:assert/strict'
import type { TestContext } from 'node:test'
import { Record as ProtoRecord } from '../../../../src/base/gen/log/v1/log.ts'
import { StreamsClient } from '../../../../src/base/gen/roundhouse/v1/streams.ts'
import { connect } from '../../../../src/client/entry.ts'
import { startCluster } from '../../../../src/testing.ts'
import { Nodes } from '../../../../src/tools/cli/core/connection.ts'
import { offsetCommitSchema } from '../../../../src/wire/kafka/groups/schemas.ts'
import { fetchSchema } from '../../../../src/wire/kafka/records/fetch.ts'
import { produceSchema } from '../../../../src/wire/kafka/records/produce.ts'
import { createTopicsSchema } from '../../../../src/wire/kafka/topics/create-topics.ts'
import { RawKafkaClient } from '../../../wire/kafka/raw-client.ts'
import { recordsOf } from '../../../wire/kafka/records/batches.ts'
import { produceRequest } from '../../../wire/kafka/records/calls.ts'
import { deadlineMs, start } from '../cluster/pair.ts'

export async function sideOf(t: TestContext) {
  const cluster = await startCluster({ nodes: 1, shardCount: 2 })
  const address = cluster.addresses[0]!
  const [client, kafka] = await Promise.all([connect(address), RawKafkaClient.connect(address)])
  t.after(async () => {
    kafka.close()
    await client.close()
    await cluster.stop()
  })
  return {
    address,
    client,
    kafka,
    async create(name: string, configs: Record<string, string> = {}, numPartitions = 1) {
      const topic = {
        name,
        numPartitions,
        configs: Object.entries(configs).map(([name, value]) => ({ name, value })),
      }
      assert.equal((await kafka.call(createTopicsSchema, { topics: [topic] })).topics[0]!.errorCode, 0)
    },
    async send(name: string, batch: Buffer, partition = 0) {
      const { topics } = await kafka.call(produceSchema, produceRequest(name, batch, partition))
      assert.equal(topics[0]!.partitions[0]!.errorCode, 0)
    },
    /** Appends records of 1970, whose tombstones are due. A null value is a tombstone. */
    async sendOld(name: string, offset: number, values: Record<string, string | null>) {
      const nodes = new Nodes([address], deadlineMs, new AbortController().signal)
      const records = Object.entries(values).map(([key, value]) =>
        ProtoRecord.fromPartial({ key: Buffer.from(key), value: Buffer.from(value ?? ''), timestampMs: 1n }),
      )
      const request = { name, partition: 0, offset: BigInt(offset), records, offsets: [] }
      await nodes.call('write', StreamsClient, each => each.copy, request).finally(() => nodes.close())
    },
    async commit(groupId: string, name: string, committedOffset: number) {
      const topics = [{ name, partitions: [{ partitionIndex: 0, committedOffset }] }]
      await kafka.call(offsetCommitSchema, { groupId, topics }, 8)
    },
    /** Returns the first response of a partition, without the markers that move a consumer on. */
    async fetch(name: string, partition = 0) {
      const fetchOffset = (await client.streams.describe(name)).parts[partition]!.start!
      const { topics } = await kafka.call(fetchSchema, {
        topics: [{ name, partitions: [{ partition, fetchOffset }] }],
      })
      const { records, highWatermark, logStartOffset } = topics[0]!.partitions[0]!
      return { records: recordsOf(records), highWatermark, logStartOffset, attributes: records?.[22] }
    },
  }
}

export async function pairOf(t: TestContext) {
  const [source, target] = await Promise.all([sideOf(t), sideOf(t)])
  const run = (...flags: string[]) =>
    start(t, { ROUNDHOUSE_NODE: target.address }, 'import', `kafka://${source.address}`, ...flags)
  const exits = async (status: number, ...flags: string[]) => {
    const { exit, out, err } = await run(...flags).ended
    assert.equal(exit, status, out + err)
    return out + err
  }
  const names = async () => (await target.client.streams.list()).map(({ name }) => name).sort()
  return { source, target, run, exits, names }
}

export type Side = Awaited<ReturnType<typeof sideOf>>
