import assert from 'node:assert/strict'
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { after, before, describe, it } from 'node:test'
import type { StreamView } from '../../../../src/base/api/json/stream-view.ts'
import { type Client, connect } from '../../../../src/client/entry.ts'
import { ConsumerGroups } from '../../../../src/core/keyspace/groups/kafka/consumers.ts'
import { type Cluster, startCluster } from '../../../../src/testing.ts'
import { consumerGroupDescribeSchema } from '../../../../src/wire/kafka/groups/consumer-schemas.ts'
import { describeGroupsSchema, listGroupsSchema } from '../../../../src/wire/kafka/groups/schemas.ts'
import { compiledMain, programArguments } from '../../../support/program.ts'
import { until } from '../../grpc/harness.ts'
import { offsetOf, RawProducer } from '../producers/raw-producer.ts'
import { run } from '../programs.ts'
import { RawKafkaClient } from '../raw-client.ts'
import { RawConsumer, settle } from './raw-consumer.ts'
import { errorName, RawMember } from './raw-member.ts'

const waitMs = 60_000
const main =
  compiledMain === null
    ? programArguments(join(import.meta.dirname, '../../../../src/main.ts'))
    : [compiledMain]

describe('the consumer protocol of Kafka', () => {
  let cluster: Cluster
  let client: Client
  let one: RawKafkaClient
  let two: RawKafkaClient
  before(async () => {
    const settings = { kafka_session_timeout: '1h', kafka_group_delay: '0' }
    cluster = await startCluster({ nodes: 2, shardCount: 2, settings, timeout: 90_000 })
    client = await connect({ addresses: cluster.addresses, timeout: waitMs })
    await client.streams.create('orders', { partitions: 4 })
    one = await RawKafkaClient.connect(cluster.addresses[0]!)
    two = await RawKafkaClient.connect(cluster.addresses[1]!)
  })
  after(async () => {
    for (const each of [one, two]) each.close()
    await client.destroy()
    await cluster.stop()
  })

  const cli = (...args: string[]) =>
    run(process.execPath, [...main, ...args, '--node', cluster.addresses[0]!])

  it('shares partitions through any node, and writes nothing for a heartbeat that changes nothing', async t => {
    const [a, b] = [new RawConsumer(one, 'quiet', 'orders'), new RawConsumer(two, 'quiet', 'orders')]
    b.memberId = ''
    assert.deepEqual([await a.beat(), await b.beat({}, 0)], ['0123', ''])
    assert.deepEqual(await settle(a, b), ['01', '23'])
    const writes = (['reconcile', 'renew'] as const).map(name =>
      t.mock.method(ConsumerGroups.prototype, name),
    )
    a.client = two
    assert.deepEqual(await settle(a, b), ['01', '23'])
    assert.deepEqual(
      writes.map(({ mock }) => mock.callCount()),
      [0, 0],
    )
  })

  it('follows a pattern, new topics, new partitions and deletions', async () => {
    const a = new RawConsumer(one, 'pattern')
    assert.equal(await a.beat({ subscribedTopicRegex: 'log-\\d+' }), '')
    for (const name of ['log-1', 'log-2', 'log-3x']) await client.streams.create(name, { partitions: 1 })
    const gets = (share: string) => until(share, async () => (await a.beat()) === share, waitMs)
    await gets('0 0')
    await client.streams.change('log-2', { partitions: 3 })
    await gets('0 012')
    await client.streams.delete('log-1')
    await gets('012')
    assert.equal(await a.beat({ subscribedTopicRegex: '', subscribedTopicNames: ['orders'] }), '')
    assert.equal(await a.beat(), '0123')
  })

  it('moves a partition that its member never took, although that member reports nothing more', async () => {
    const [a, b] = [new RawConsumer(one, 'untaken', 'orders'), new RawConsumer(two, 'untaken', 'orders')]
    const unchanged = { topicPartitions: null }
    assert.deepEqual([await a.beat(), await b.beat()], ['0123', ''])
    a.owned = [{ ...a.owned[0]!, partitions: [0, 1] }]
    assert.deepEqual([await a.beat(), await b.beat()], ['01', ''])
    assert.deepEqual([await a.beat(unchanged), await b.beat()], ['01', '23'])
  })

  it('moves no partition for a heartbeat without a list, if its member has listed that partition', async () => {
    const [a, b] = [new RawConsumer(one, 'taken', 'orders'), new RawConsumer(two, 'taken', 'orders')]
    assert.deepEqual([await a.beat(), await b.beat(), await a.beat()], ['0123', '', '01'])
    assert.deepEqual([await a.beat({ topicPartitions: null }), await b.beat()], ['01', ''])
  })

  it('rejects invalid requests with their cause, and matches a pattern without backtracking', async () => {
    const join = (fields: Parameters<RawConsumer['beat']>[0]) => new RawConsumer(one, 'invalid').beat(fields)
    await client.streams.create('a'.repeat(200), { partitions: 1 })
    assert.equal(await join({ subscribedTopicRegex: '(a+)+b' }), '')
    for (const subscribedTopicRegex of ['(', '(?=a)', 'a{1000}'.repeat(3), '(abcdefghij){1000}'])
      assert.equal(await join({ subscribedTopicRegex }), 'INVALID_REGULAR_EXPRESSION')
    assert.equal(await join({ serverAssignor: 'other' }), 'UNSUPPORTED_ASSIGNOR')
    for (const fields of [
      { memberId: '' },
      { instanceId: '' },
      { memberEpoch: -3 },
      { subscribedTopicNames: null },
    ])
      assert.equal(await join(fields), 'INVALID_REQUEST')
  })

  it('shares its offsets with the classic protocol, whose members it does not mix with', async () => {
    const [modern, classic] = [new RawConsumer(one, 'both', 'orders'), new RawMember(two, 'both', ['orders'])]
    await modern.beat()
    assert.deepEqual(
      [await modern.commit(1, 5), errorName(await classic.join())],
      ['NONE', 'INCONSISTENT_GROUP_PROTOCOL'],
    )
    await modern.beat({ memberEpoch: -1 })
    assert.deepEqual([errorName(await classic.join()), await classic.offsets()], ['NONE', 'orders/1=5'])
    modern.generationId = 0
    // librdkafka ignores the first of these.
    for (const error of ['INCONSISTENT_GROUP_PROTOCOL', 'INVALID_REQUEST']) {
      assert.equal(await modern.beat(), error)
      assert.match(modern.message!, /stop all of them before you change group.protocol/)
    }
  })

  it('commits offsets in a transaction, unless the partition has moved', async () => {
    await client.streams.create('paid', { partitions: 1 })
    const [a, producer] = [new RawConsumer(one, 'paid', 'paid'), new RawProducer(two, 'paid')]
    await a.beat()
    const member = { memberId: a.memberId, generationId: a.generationId }
    await settle(new RawConsumer(two, 'paid', 'paid'), a)
    const steps = [await producer.init(), await producer.addGroup(), await producer.stage(3, member)]
    assert.deepEqual([...steps, await producer.end('commit')], Array(4).fill('NONE'))
    assert.equal(await offsetOf(one, 'paid'), 3)
    await a.beat({ subscribedTopicNames: [] })
    await a.beat()
    assert.deepEqual(
      [await producer.addGroup(), await producer.stage(4, member)],
      ['NONE', 'ILLEGAL_GENERATION'],
    )
  })

  it('is described and listed through Kafka, the command line and the web UI', async () => {
    const a = Object.assign(new RawConsumer(one, 'shown', 'orders'), { groupInstanceId: 'pod-0' })
    await a.beat({ serverAssignor: 'range', rackId: 'r1' })
    const { groups } = await two.call(consumerGroupDescribeSchema, { groupIds: ['shown', 'both', 'none'] })
    assert.deepEqual(groups.map(errorName), ['NONE', 'GROUP_ID_NOT_FOUND', 'GROUP_ID_NOT_FOUND'])
    const { groupState, groupEpoch, assignorName, members } = groups[0]!
    assert.deepEqual([groupState, groupEpoch, assignorName], ['Stable', a.generationId, 'range'])
    const { instanceId, rackId, subscribedTopicNames, assignment, targetAssignment } = members[0]!
    assert.deepEqual([instanceId, rackId, subscribedTopicNames], ['pod-0', 'r1', ['orders']])
    for (const each of [assignment, targetAssignment])
      assert.deepEqual(each.topicPartitions, [{ ...a.owned[0]!, topicName: 'orders' }])
    const [classic] = (await two.call(describeGroupsSchema, { groups: ['shown'] })).groups
    assert.deepEqual([classic!.groupState, classic!.members[0]!.groupInstanceId], ['Stable', 'pod-0'])
    const isListed = async (type: string) => {
      const lists = await Promise.all(
        [one, two].map(each => each.call(listGroupsSchema, { typesFilter: [type] })),
      )
      return lists.some(({ groups }) => groups.some(({ groupId }) => groupId === 'shown'))
    }
    await until('it is listed', () => isListed('Consumer'), waitMs)
    assert.equal(await isListed('classic'), false)
    assert.match(
      await cli('stream', 'groups', 'orders'),
      /shown: stable, 1 member, generation \d+, Kafka range/,
    )
    const page = await (await fetch(`http://${cluster.addresses[1]}/page/streams/orders`)).json()
    const shown = (page as StreamView).groups!.find(({ name }) => name === 'shown')!
    assert.deepEqual([shown.state, shown.parts[3]!.member], ['stable', a.memberId])
  })

  it('rejoins at the restored offsets after a restore has replaced its topic', async t => {
    const directory = mkdtempSync(join(tmpdir(), 'roundhouse-consumers-'))
    t.after(() => rmSync(directory, { recursive: true, force: true }))
    await client.streams.create('saved', { partitions: 1 })
    await client.produce('saved', ['a', 'b', 'c'])
    const a = new RawConsumer(one, 'saved', 'saved')
    assert.deepEqual([await a.beat(), await a.commit(0, 1)], ['0', 'NONE'])
    await cli('backup', join(directory, 'b'))
    await a.commit(0, 3)
    await cli('restore', join(directory, 'b'), '--stream', 'saved', '--overwrite')
    assert.notEqual(await a.commit(0, 3), 'NONE')
    assert.deepEqual([await a.beat(), await a.offsets([0])], ['UNKNOWN_MEMBER_ID', 'saved/0=1'])
  })
})
