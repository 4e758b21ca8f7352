/** Kafka's transactions on four real nodes, so that each shard is missing from one. */
import assert from 'node:assert/strict'
import { after, before, describe, it } from 'node:test'
import { type Cluster, startCluster } from '../../../../src/testing.ts'
import { deleteGroupsSchema } from '../../../../src/wire/kafka/groups/schemas.ts'
import {
  describeProducersSchema,
  endTxnSchema,
  listTransactionsSchema,
  txnOffsetCommitSchema,
  writeTxnMarkersSchema,
} from '../../../../src/wire/kafka/producers/schemas.ts'
import { initProducerIdSchema } from '../../../../src/wire/kafka/records/init-producer-id.ts'
import { createTopicsSchema } from '../../../../src/wire/kafka/topics/create-topics.ts'
import { deleteTopicsSchema } from '../../../../src/wire/kafka/topics/delete-topics.ts'
import { eventually } from '../../../support/cluster-harness.ts'
import { errorName, RawMember } from '../groups/raw-member.ts'
import { encodeRequest, RawKafkaClient } from '../raw-client.ts'
import { batchOf } from '../records/batches.ts'
import { produce } from '../records/calls.ts'
import { committedIn, offsetOf, RawProducer } from './raw-producer.ts'

const all = [0, 1, 2, 3]

describe('a Kafka transaction', () => {
  let cluster: Cluster
  let clients: RawKafkaClient[]
  let client: RawKafkaClient
  before(async () => {
    const settings = {
      message_timeout: '30s',
      raft_tick: '100ms',
      heartbeat_interval: '500ms',
      kafka_group_delay: '0',
    }
    cluster = await startCluster({ nodes: 4, shardCount: 4, settings, timeout: 90_000 })
    clients = await Promise.all(cluster.addresses.map(address => RawKafkaClient.connect(address)))
    client = clients[0]!
  })
  after(() => cluster.stop())

  const start = async (name: string, id = name) => {
    await client.call(createTopicsSchema, { topics: [{ name, numPartitions: all.length }] })
    const producer = new RawProducer(client, name, id)
    assert.equal(await producer.init(), 'NONE')
    return producer
  }

  it('shows its records and offsets through every node as soon as it has committed', async () => {
    const producer = await start('visible')
    for (const [i, coordinator] of clients.entries()) {
      producer.client = coordinator
      assert.equal(await producer.fill(i, all), 'NONE')
      assert.deepEqual(await committedIn(client, 'visible'), [`${all.slice(0, i)}…`])
      assert.equal(await offsetOf(client, 'visible'), 'UNSTABLE_OFFSET_COMMIT')
      assert.equal(await offsetOf(client, 'visible', false), i - 1)
      assert.equal(await producer.end('commit'), 'NONE')
      const views = clients.map(each =>
        Promise.all([committedIn(each, 'visible', all), offsetOf(each, 'visible')]),
      )
      for (const view of await Promise.all(views))
        assert.deepEqual(view, [all.map(() => all.slice(0, i + 1).join()), i])
    }
  })

  it('keeps pipelined batches in order, and ends while another is open in the same partition', async () => {
    const [one, other] = [await start('shared'), await start('shared', 'other')]
    await one.add(0)
    await Promise.all([...'abcde'].map(value => one.send(value)))
    assert.deepEqual(
      [await other.fill(1), await other.end('abort'), await one.end('commit')],
      Array(3).fill('NONE'),
    )
    assert.deepEqual(
      [await committedIn(client, 'shared'), await offsetOf(client, 'shared')],
      [['a,b,c,d,e'], -1],
    )
  })

  it('can be ended again through any node, but only in the same way', async () => {
    const producer = await start('repeated')
    assert.equal(await producer.end('commit'), 'INVALID_TXN_STATE')
    await producer.fill(1, all)
    const ends = clients.map(each => Object.assign(producer, { client: each }).end('commit'))
    assert.deepEqual(await Promise.all(ends), Array(4).fill('NONE'))
    assert.equal(await producer.end('abort'), 'INVALID_TXN_STATE')
  })

  it('accepts only what was added to it, and only while it is open', async () => {
    const producer = await start('added')
    assert.equal(await producer.add(1, 9), 'OPERATION_NOT_ATTEMPTED UNKNOWN_TOPIC_OR_PARTITION')
    assert.equal(await producer.addGroup(''), 'INVALID_GROUP_ID')
    assert.equal(await producer.state(), 'Empty')
    await producer.add(0)
    assert.deepEqual(
      [await producer.send('x', 1), await producer.stage(1)],
      Array(2).fill('INVALID_TXN_STATE'),
    )
    await producer.end('commit')
    assert.equal(await producer.send('late'), 'INVALID_TXN_STATE')
    const batch = batchOf(['x'], { producer: producer.fields.producerId, sequence: 0, attributes: 16 })
    assert.equal(errorName(await produce(client, 'added', batch)), 'INVALID_RECORD')
    assert.deepEqual(await committedIn(client, 'added', [0, 1]), ['', ''])
  })

  it('is aborted by the next producer of its ID, which fences the earlier one', async () => {
    const zombie = await start('fenced')
    await zombie.fill(1, all)
    await start('fenced')
    assert.deepEqual(
      [await committedIn(client, 'fenced', all), await offsetOf(client, 'fenced')],
      [['', '', '', ''], -1],
    )
    assert.deepEqual(
      [await zombie.add(0), await zombie.end('commit'), await zombie.init()],
      Array(3).fill('PRODUCER_FENCED'),
    )
    assert.deepEqual(
      [await zombie.send('x'), await zombie.stage(2), await zombie.end('commit', 1)],
      Array(3).fill('INVALID_PRODUCER_EPOCH'),
    )
    zombie.fields.producerId++
    assert.equal(await zombie.end('commit'), 'INVALID_PRODUCER_ID_MAPPING')
  })

  it('is aborted at its timeout, after which its producer can continue with a new epoch', async () => {
    const producer = await start('slow')
    assert.deepEqual(
      [await producer.init(0), await producer.init(2 ** 31 - 1)],
      Array(2).fill('INVALID_TRANSACTION_TIMEOUT'),
    )
    await producer.init(500)
    await producer.fill(1, all)
    await eventually('the abort', 60_000, async () => (await producer.state()) === 'CompleteAbort')
    assert.equal(await producer.end('commit'), 'PRODUCER_FENCED')
    assert.deepEqual(
      [await producer.init(), await producer.fill(2), await producer.end('commit')],
      Array(3).fill('NONE'),
    )
    assert.deepEqual(await committedIn(client, 'slow', [0, 1]), ['2', ''])
  })

  it('checks the generation of its offsets if they have one, and keeps their group from deletion', async () => {
    const producer = await start('member')
    const member = new RawMember(client, 'member', ['member'])
    const { generationId, memberId } = await member.join()
    await producer.addGroup()
    assert.equal(await producer.stage(1, { generationId: generationId + 1, memberId }), 'ILLEGAL_GENERATION')
    assert.equal(await producer.stage(1, { generationId, memberId: 'other' }), 'UNKNOWN_MEMBER_ID')
    assert.deepEqual(
      [await producer.stage(2), await producer.stage(3, { generationId, memberId })],
      ['NONE', 'NONE'],
    )
    await member.leave()
    const { results } = await client.call(deleteGroupsSchema, { groupsNames: ['member'] })
    assert.equal(errorName(results[0]!), 'NON_EMPTY_GROUP')
    await producer.end('commit')
    assert.equal(await offsetOf(client, 'member'), 3)
  })

  it('commits although its topic is deleted', async () => {
    const producer = await start('deleted')
    await producer.fill(1, all)
    await client.call(deleteTopicsSchema, { topics: [{ name: 'deleted' }] })
    assert.equal(await producer.end('commit'), 'NONE')
  })

  it('is listed by one node, shown at its partition, and aborted by an operator', async () => {
    const producer = await start('listed')
    await producer.fill(1, all)
    const { producerId, producerEpoch } = producer.fields
    const listed = async (filters: object) => {
      const request = { producerIdFilters: [producerId], ...filters }
      const responses = await Promise.all(clients.map(each => each.call(listTransactionsSchema, request)))
      return responses
        .flatMap(({ states }) => states.map(each => `${each.transactionalId} ${each.state}`))
        .join()
    }
    // The nodes disagree for a moment after an election.
    for (const filters of [{}, { stateFilters: ['Ongoing'] }, { durationFilterMs: 1 }])
      await eventually('one listing', 60_000, async () => (await listed(filters)) === 'listed Ongoing')
    for (const filters of [{ stateFilters: ['Empty'] }, { durationFilterMs: 500_000 }])
      assert.equal(await listed(filters), '')
    const topics = [{ name: 'listed', partitions: [2] }]
    const described = async () =>
      (await client.call(describeProducersSchema, { topics })).topics[0]!.partitions[0]!.producers.map(
        each => [each.producerId, each.lastSequence, each.transactionStartOffset],
      )
    assert.deepEqual(await described(), [[producerId, 0, 0]])
    await client.call(writeTxnMarkersSchema, {
      markers: [{ producerId: BigInt(producerId), producerEpoch, committed: false, topics }],
    })
    assert.deepEqual(await described(), [[producerId, 0, -1]])
    assert.deepEqual([await committedIn(client, 'listed'), await producer.init()], [[''], 'PRODUCER_FENCED'])
  })

  it('is neither ended nor fenced by a request that arrives with the close of its connection', async () => {
    const producer = await start('abandoned')
    assert.equal(await producer.fill(1), 'NONE')
    for (const request of [
      encodeRequest(endTxnSchema, 3, { ...producer.fields, committed: true }),
      encodeRequest(initProducerIdSchema, 2, { transactionalId: 'abandoned', transactionTimeoutMs: 60_000 }),
    ]) {
      const late = await RawKafkaClient.connect(cluster.addresses[1]!)
      late.socket.end(request)
      await late.closed
      assert.equal(await producer.state(), 'Ongoing')
    }
  })

  it('is ended through a connection that has left off in an earlier one only if the client repeats the request', async () => {
    const producer = await start('replaced')
    assert.equal(await producer.fill(1), 'NONE')
    producer.client = clients[1]!
    assert.deepEqual([await producer.end('commit'), await producer.fill(2)], ['NONE', 'NONE'])
    const late = await client.call(endTxnSchema, { ...producer.fields, committed: true })
    assert.deepEqual([errorName(late), await producer.state()], ['COORDINATOR_LOAD_IN_PROGRESS', 'Ongoing'])
    producer.client = client
    assert.deepEqual([await producer.end('abort'), await committedIn(client, 'replaced')], ['NONE', ['1']])
  })

  it('is ended through a connection that has had no part in it only if the client repeats the request', async () => {
    const producer = await start('stranger')
    assert.deepEqual(
      [await producer.fill(1), await producer.end('commit'), await producer.fill(2)],
      Array(3).fill('NONE'),
    )
    for (const [i, committed] of [true, false].entries()) {
      const late = await clients[i + 1]!.call(endTxnSchema, { ...producer.fields, committed })
      assert.deepEqual([errorName(late), await producer.state()], ['COORDINATOR_LOAD_IN_PROGRESS', 'Ongoing'])
    }
    producer.client = clients[3]!
    assert.deepEqual([await producer.end('abort'), await committedIn(client, 'stranger')], ['NONE', ['1']])
  })

  it('is ended at once through any connection if it is the first of its epoch', async () => {
    const producer = await start('first')
    const commit = async (node: number, fields: typeof producer.fields) =>
      errorName(await clients[node]!.call(endTxnSchema, { ...fields, committed: true }))
    const earlier = producer.fields
    assert.deepEqual([await producer.fill(1), await commit(1, earlier)], ['NONE', 'NONE'])
    assert.deepEqual([await producer.init(), await producer.fill(2)], ['NONE', 'NONE'])
    assert.deepEqual([await commit(2, earlier), await producer.state()], ['PRODUCER_FENCED', 'Ongoing'])
    assert.deepEqual(
      [await commit(3, producer.fields), await committedIn(client, 'first')],
      ['NONE', ['1,2']],
    )
  })

  it('takes offsets at once only from a connection that has had a part in it, or has sent those of the one before', async () => {
    const producer = await start('staging')
    const stage = async (committedOffset: number, ...missing: number[]) => {
      const partitions = [0, ...missing].map(partitionIndex => ({ partitionIndex, committedOffset }))
      const topics = [{ name: 'staging', partitions }]
      const response = await clients[1]!.call(txnOffsetCommitSchema, {
        ...producer.fields,
        groupId: 'staging',
        topics,
      })
      return errorName(response.topics[0]!.partitions[0]!)
    }
    const repeat = 'COORDINATOR_LOAD_IN_PROGRESS'
    assert.deepEqual([await producer.addGroup(), await producer.end('commit')], ['NONE', 'NONE'])
    assert.deepEqual(
      [await producer.addGroup(), await stage(1), await stage(1), await producer.end('commit')],
      ['NONE', repeat, 'NONE', 'NONE'],
    )
    assert.deepEqual(
      [await producer.addGroup(), await stage(2), await producer.end('commit')],
      Array(3).fill('NONE'),
    )
    // The request with offset 9 stalls, and arrives after its transaction has aborted.
    assert.deepEqual(
      [await producer.fill(9), await producer.end('abort'), await producer.fill(3)],
      Array(3).fill('NONE'),
    )
    assert.deepEqual(
      [await stage(9), await producer.end('commit'), await offsetOf(client, 'staging')],
      [repeat, 'NONE', 3],
    )
    // The second request of a transaction stalls.
    assert.deepEqual(
      [await producer.addGroup(), await stage(4), await stage(4), await producer.addGroup()],
      ['NONE', repeat, 'NONE', 'NONE'],
    )
    assert.deepEqual([await producer.end('abort'), await producer.fill(5)], ['NONE', 'NONE'])
    assert.deepEqual(
      [await stage(9), await producer.end('commit'), await offsetOf(client, 'staging')],
      [repeat, 'NONE', 5],
    )
    // The repetition of a request that has partly failed stalls.
    assert.deepEqual(
      [await producer.addGroup(), await stage(6), await stage(6, 99), await producer.end('abort')],
      ['NONE', repeat, 'NONE', 'NONE'],
    )
    assert.deepEqual(
      [
        await producer.fill(7),
        await stage(9),
        await producer.end('commit'),
        await offsetOf(client, 'staging'),
      ],
      ['NONE', repeat, 'NONE', 7],
    )
  })

  it('is always among the producers of its partition, even if a large request omits the others', async () => {
    const [ended, open] = [await start('crowded'), await start('crowded', 'open')]
    assert.deepEqual(
      [await ended.fill(1), await ended.end('commit'), await open.fill(2)],
      Array(3).fill('NONE'),
    )
    const idsIn = async (others: number) => {
      const missing = { name: '', partitions: Array<number>(others).fill(0) }
      const { topics } = await client.call(describeProducersSchema, {
        topics: [{ name: 'crowded', partitions: [0] }, missing],
      })
      return topics[0]!.partitions[0]!.producers.map(({ producerId }) => producerId).sort()
    }
    assert.deepEqual(await idsIn(0), [ended.fields.producerId, open.fields.producerId].sort())
    assert.deepEqual(await idsIn(50_000), [open.fields.producerId])
  })
})
