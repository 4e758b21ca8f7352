import assert from 'node:assert/strict'
import { after, before, describe, it } from 'node:test'
import { type Client, connect } from '../../../../src/client/entry.ts'
import { type Cluster, startCluster } from '../../../../src/testing.ts'
import { runCli } from '../../../../src/tools/cli/core/cli.ts'
import { groupsSubcommand } from '../../../../src/tools/cli/groups/groups.ts'
import { decodeAssignment, decodeSubscription } from '../../../../src/wire/kafka/groups/consumer-protocol.ts'
import { groupResponseLimits } from '../../../../src/wire/kafka/groups/response-budget.ts'
import {
  deleteGroupsSchema,
  describeGroupsSchema,
  findCoordinatorSchema,
  listGroupsSchema,
  offsetCommitSchema,
  offsetDeleteSchema,
  offsetFetchSchema,
  syncGroupSchema,
} from '../../../../src/wire/kafka/groups/schemas.ts'
import { metadataSchema } from '../../../../src/wire/kafka/topics/metadata.ts'
import { fakeShell } from '../../../tools/cli/fake-cluster.ts'
import { until } from '../../grpc/harness.ts'
import { RawKafkaClient } from '../raw-client.ts'
import { errorName, RawMember } from './raw-member.ts'

const waitMs = 30_000

describe('the group APIs of the Kafka protocol', () => {
  let cluster: Cluster
  let client: Client
  let admin: RawKafkaClient
  const opened: RawKafkaClient[] = []
  before(async () => {
    // No rebalance may depend on the periodic sweep.
    const settings = { cleanup_interval: '1h' }
    cluster = await startCluster({ nodes: 2, shardCount: 4, settings, timeout: 90_000 })
    client = await connect({ addresses: cluster.addresses, timeout: waitMs })
    for (const name of ['orders', 'returns']) await client.streams.create(name, { partitions: 2 })
    await client.produce('orders', ['a', 'b', 'c'], { partition: 0 })
    admin = await open()
  })
  after(async () => {
    for (const each of opened) each.close()
    await client.destroy()
    await cluster.stop()
  })

  /** Connects to the nodes in turn, because any of them can coordinate. */
  async function open(node = opened.length % 2): Promise<RawKafkaClient> {
    const connection = await RawKafkaClient.connect(cluster.addresses[node]!)
    opened.push(connection)
    return connection
  }
  const memberOf = async (group: string, topics = ['orders']) => new RawMember(await open(), group, topics)
  const described = async (group: string) =>
    (await admin.call(describeGroupsSchema, { groups: [group] })).groups[0]!
  const hasMembers = (group: string, count: number) =>
    until(`${count} members`, async () => (await described(group)).members.length === count, waitMs)
  const partitionsOf = ({ assignment }: { assignment: Buffer }) => decodeAssignment(assignment)[0]?.partitions
  /** Two shards stamp their entries with clocks that differ slightly. */
  const passed = (ms: number) => until('the clocks have advanced', async () => Date.now() > ms + 500, waitMs)
  async function stable(member: RawMember): Promise<RawMember> {
    assert.equal(errorName(await member.join()), 'NONE')
    assert.deepEqual(partitionsOf(await member.sync({ [member.memberId]: [0, 1] })), [0, 1])
    return member
  }

  it('name a coordinator for each group and transactional ID', async () => {
    for (const version of [0, 1, 2, 3, 4, 5, 6]) {
      const response = await admin.call(findCoordinatorSchema, { key: 'g', coordinatorKeys: ['g'] }, version)
      const { host, port } = response.coordinators[0] ?? response
      assert.ok(cluster.addresses.includes(`${host}:${port}`))
    }
    const { coordinators } = await admin.call(findCoordinatorSchema, { keyType: 1, coordinatorKeys: ['t'] })
    assert.ok(cluster.addresses.includes(`${coordinators[0]!.host}:${coordinators[0]!.port}`))
  })

  it("start a partition that is newer than the group's subscription at its first record", async () => {
    const { createdMs } = await client.streams.create('growing')
    await passed(createdMs)
    const early = new RawMember(await open(), 'early', ['growing'])
    assert.equal(await early.commit(0, 0), 'NONE')
    await passed(Date.now())
    await client.streams.change('growing', { partitions: 3 })
    await client.produce('growing', ['a', 'b', 'c'], { partition: 2 })
    await client.streams.truncate('growing', { partition: 2, before: 1 })
    assert.equal(await early.commit(0, 0), 'NONE')
    for (const version of [1, 7, 9]) {
      early.version = version
      assert.equal(await early.offsets([0, 1, 2, 3]), 'growing/0=0 growing/1=0 growing/2=1 growing/3=-1')
    }
    assert.equal(await early.offsets(), 'growing/0=0')

    await passed(Date.now())
    const late = new RawMember(await open(), 'late', ['growing'])
    assert.equal(await late.commit(0, 0), 'NONE')
    assert.equal(await late.offsets([1, 2]), 'growing/1=-1 growing/2=-1')

    // Both the topic and its second partition are newer than the group, and older than its subscription.
    await client.streams.create('added')
    await client.streams.change('added', { partitions: 2 })
    await passed(Date.now())
    const subscriber = await memberOf('early', ['added', 'sprouting'])
    assert.equal(errorName(await subscriber.join()), 'NONE')
    await passed(Date.now())
    await client.streams.create('sprouting')
    await client.streams.change('added', { partitions: 3 })
    await until(
      'the new topic is read',
      async () => {
        assert.equal(errorName(await subscriber.join()), 'NONE')
        return (await subscriber.offsets([0])) === 'added/0=-1 sprouting/0=0'
      },
      waitMs,
    )
    assert.match(await subscriber.offsets([1, 2]), /^added\/1=-1 added\/2=0 /)
    await subscriber.leave()
    await admin.call(deleteGroupsSchema, { groupsNames: ['early', 'late'] })
    for (const name of ['growing', 'added', 'sprouting']) await client.streams.delete(name)
  })

  it('run pipelined commits together and in order, so that a heartbeat behind them is not late', async () => {
    const member = await stable(await memberOf('committing'))
    const applied = async () =>
      (await client.admin.status()).shards.reduce((sum, each) => sum + each.applied, 0n)
    const before = await applied()
    const commits = Array.from({ length: 500 }, (_, offset) => member.commit(0, offset))
    assert.equal(await member.heartbeat(), 'NONE')
    assert.deepEqual(new Set(await Promise.all(commits)), new Set(['NONE']))
    assert.equal(await member.offsets([0]), 'orders/0=499')
    assert.ok((await applied()) - before < 400n, 'the commits share entries')
    await member.leave()
  })

  it('rebalance two members through different nodes, in every version', async () => {
    const run = async (version: number) => {
      const group = `pair-${version}`
      const [first, second] = [await memberOf(group, ['orders', 'returns']), await memberOf(group)]
      first.version = second.version = version
      await stable(first)
      const joining = second.join()
      await hasMembers(group, 2)
      assert.equal(await first.heartbeat(), 'REBALANCE_IN_PROGRESS')
      assert.equal(await first.commit(0, 1, 'note'), 'NONE NONE')
      const { leader, members, generationId, protocolName } = await first.join()
      assert.deepEqual([leader, generationId, protocolName], [first.memberId, 2, 'range'])
      assert.deepEqual((await joining).members, [])
      const subscription = members.find(({ memberId }) => memberId === second.memberId)!.metadata
      assert.deepEqual(decodeSubscription(subscription), ['orders'])
      const syncing = second.sync()
      assert.deepEqual(partitionsOf(await first.sync({ [first.memberId]: [0], [second.memberId]: [1] })), [0])
      assert.deepEqual(partitionsOf(await syncing), [1])
      assert.equal(await second.offsets([0, 1]), 'orders/0=1:note orders/1=-1')
      assert.equal(await second.leave(), 'NONE')
      assert.equal(await second.heartbeat(), 'UNKNOWN_MEMBER_ID')
      assert.equal(await first.heartbeat(), 'REBALANCE_IN_PROGRESS')
    }
    await Promise.all([1, 2, 3, 4, 5, 6, 7, 8, 9].map(run))
  })

  it('let a restarted static member keep its assignment, and fence the old process', async () => {
    const [old, restarted] = [await memberOf('static'), await memberOf('static')]
    old.groupInstanceId = restarted.groupInstanceId = 'pod-0'
    await stable(old)
    const { generationId, leader, skipAssignment, members } = await restarted.joinOnce()
    assert.deepEqual([generationId, leader, skipAssignment, members.length], [1, restarted.memberId, true, 1])
    assert.deepEqual(partitionsOf(await restarted.sync()), [0, 1])
    assert.deepEqual([await old.heartbeat(), await old.commit(0, 1)], Array(2).fill('FENCED_INSTANCE_ID'))
  })

  it('remove a member whose client disconnects before it learns its ID', async () => {
    await stable(await memberOf('abandoned'))
    const second = await memberOf('abandoned')
    second.version = 3
    const joining = second.join().catch(() => null)
    await hasMembers('abandoned', 2)
    second.client.close()
    await joining
    await hasMembers('abandoned', 1)
  })

  it('commit without membership, backward, and for the valid partitions of a request', async () => {
    const simple = await memberOf('simple', ['orders', 'missing', 'in valid', ''])
    const unknown = Array(3).fill('UNKNOWN_TOPIC_OR_PARTITION').join(' ')
    for (const offset of [3, 1]) assert.equal(await simple.commit(0, offset), `NONE ${unknown}`)
    assert.equal(await simple.commit(1, -2), `NONE ${unknown}`)
    assert.equal(await simple.commit(2, 1), `UNKNOWN_TOPIC_OR_PARTITION ${unknown}`)
    assert.equal(await simple.commit(0, 2, 'x'.repeat(4_097)), `OFFSET_METADATA_TOO_LARGE ${unknown}`)
    assert.equal(await simple.commit(0, 2 ** 60), `OFFSET_OUT_OF_RANGE ${unknown}`)
    assert.equal(await simple.offsets(), 'orders/0=1 orders/1=-2')
    assert.equal(await simple.offsets([0]), 'orders/0=1 missing/0=-1 in valid/0=-1 /0=-1')
  })

  it('return the leader epoch of the latest commit', async () => {
    const groupId = 'epochs'
    const epochAfter = async (committedLeaderEpoch: number, version: number) => {
      const partitions = [{ partitionIndex: 0, committedOffset: 1, committedLeaderEpoch }]
      await admin.call(offsetCommitSchema, { groupId, topics: [{ name: 'orders', partitions }] }, version)
      const { topics } = await admin.call(offsetFetchSchema, { groupId }, 7)
      return topics[0]!.partitions[0]!.committedLeaderEpoch
    }
    for (const epoch of [7, 0, -1, 2 ** 31 - 1]) assert.equal(await epochAfter(epoch, 9), epoch)
    assert.equal(await epochAfter(7, 5), -1)
  })

  it('name the protocol of the group in SyncGroup, and reject another', async () => {
    const { groupId, memberId, generationId } = await stable(await memberOf('named'))
    const sync = (named: object) =>
      admin.call(syncGroupSchema, { groupId, memberId, generationId, assignments: [], ...named })
    const { protocolType, protocolName } = await sync({})
    assert.deepEqual([protocolType, protocolName], ['consumer', 'range'])
    for (const named of [{ protocolType: 'connect' }, { protocolName: 'sticky' }])
      assert.equal(errorName(await sync(named)), 'INCONSISTENT_GROUP_PROTOCOL')
  })

  it('commit in version 0, which has no members, and by topic ID', async () => {
    const old = await memberOf('versions')
    old.version = 0
    assert.equal(await old.commit(0, 2), 'NONE')
    assert.equal(await old.offsets([0]), 'orders/0=2')
    assert.equal(errorName(await (await stable(old)).sync()), 'NONE')
    await old.leave()
    const { topicId } = (await admin.call(metadataSchema, { topics: [{ name: 'orders' }] })).topics[0]!
    const ids = [topicId, Buffer.from(topicId).fill(1, 0, 8)]
    const partitions = [{ partitionIndex: 1, committedOffset: 7 }]
    const committed = await admin.call(offsetCommitSchema, {
      groupId: 'versions',
      topics: ids.map(topicId => ({ topicId, partitions })),
    })
    assert.deepEqual(
      committed.topics.map(each => errorName(each.partitions[0]!)),
      ['NONE', 'UNKNOWN_TOPIC_ID'],
    )
    for (const topics of [null, [{ topicId, partitionIndexes: [0, 1] }]]) {
      const found = (await admin.call(offsetFetchSchema, { groups: [{ groupId: 'versions', topics }] }))
        .groups[0]!.topics[0]!
      assert.deepEqual([found.topicId, found.partitions.map(each => each.committedOffset)], [topicId, [2, 7]])
    }
  })

  it('delete only the offsets of topics that no member reads', async () => {
    const remove = async (groupId: string) => {
      const partitions = [{ partitionIndex: 0 }, { partitionIndex: 5 }]
      const response = await admin.call(offsetDeleteSchema, {
        groupId,
        topics: ['orders', 'returns'].map(name => ({ name, partitions })),
      })
      return [response, ...response.topics.flatMap(each => each.partitions)].map(errorName).join(' ')
    }
    const unknown = 'UNKNOWN_TOPIC_OR_PARTITION'
    assert.equal(await remove('pruned'), 'GROUP_ID_NOT_FOUND')
    const earlier = await memberOf('pruned', ['orders', 'returns'])
    for (const partition of [0, 1]) await earlier.commit(partition, 1)
    await stable(await memberOf('pruned'))
    assert.equal(await remove('pruned'), `NONE GROUP_SUBSCRIBED_TO_TOPIC ${unknown} NONE ${unknown}`)
    assert.equal(await earlier.offsets(), 'orders/0=1 orders/1=1 returns/1=1')
    await (await memberOf('workers')).join({ protocolType: 'connect' })
    assert.equal(await remove('workers'), 'NON_EMPTY_GROUP')
  })

  it('return a group or an offset once, however often a request names it', async () => {
    const member = await memberOf('repeated', ['orders', 'orders'])
    await member.commit(0, 1, 'note')
    assert.equal(await member.offsets([0, 1, 0]), 'orders/0=1:note orders/1=-1')
    const group = { groupId: 'repeated', topics: null }
    assert.equal((await admin.call(offsetFetchSchema, { groups: [group, group] })).groups.length, 1)
    const { groups } = await admin.call(describeGroupsSchema, { groups: ['repeated', 'repeated'] })
    assert.equal(groups.length, 1)
  })

  it('ask the client to come back for the groups that a full response cannot hold', async t => {
    const names = ['full-1', 'full-2']
    for (const name of names) await (await stable(await memberOf(name))).commit(0, 1)
    const { bytesMax } = groupResponseLimits
    t.after(() => Object.assign(groupResponseLimits, { bytesMax }))
    groupResponseLimits.bytesMax = 1
    const responses = [
      await admin.call(describeGroupsSchema, { groups: names }),
      await admin.call(offsetFetchSchema, { groups: names.map(groupId => ({ groupId, topics: null })) }),
    ]
    for (const { groups } of responses)
      assert.deepEqual(groups.map(errorName), ['NONE', 'COORDINATOR_LOAD_IN_PROGRESS'])
  })

  it('reject invalid names and timeouts', async () => {
    for (const group of ['', 'g'.repeat(256), 'a\nb']) {
      const member = await memberOf(group)
      const codes = [errorName(await member.join()), await member.heartbeat(), await member.commit(0, 1)]
      assert.deepEqual([...codes, await member.offsets()], Array(4).fill('INVALID_GROUP_ID'))
    }
    const member = await memberOf('invalid')
    assert.equal(errorName(await member.join({ sessionTimeoutMs: 999 })), 'INVALID_SESSION_TIMEOUT')
    assert.equal(errorName(await member.join({ protocols: [] })), 'INCONSISTENT_GROUP_PROTOCOL')
    assert.equal(errorName(await member.join({ memberId: 'é'.repeat(9_000) })), 'UNKNOWN_MEMBER_ID')
    assert.equal((await described('invalid')).groupState, 'Dead')
  })

  it('share offsets with our own consumers, which take turns with Kafka clients', async () => {
    const member = await stable(await memberOf('shared'))
    await member.commit(0, 2)
    await assert.rejects(client.consume('orders', { group: 'shared' }).ready(), { code: 'GROUP_STRATEGY' })
    await member.leave()
    const outsider = await memberOf('shared')
    for await (const { value } of client.consume('orders', { group: 'shared' })) {
      assert.equal(value, 'c')
      assert.equal(errorName(await outsider.join()), 'INCONSISTENT_GROUP_PROTOCOL')
      assert.equal(await outsider.commit(0, 0), 'UNKNOWN_MEMBER_ID')
      const { groupState, members } = await described('shared')
      assert.deepEqual(
        [groupState, partitionsOf({ assignment: members[0]!.memberAssignment })],
        ['Stable', [0, 1]],
      )
    }
    assert.equal(await outsider.offsets([0]), 'orders/0=3')
  })

  it('describe a group, list it at one node only, and delete it once it is empty', async () => {
    const member = await stable(await memberOf('managed'))
    const { groupState, protocolType, protocolData, members } = await described('managed')
    assert.deepEqual([groupState, protocolType, protocolData], ['Stable', 'consumer', 'range'])
    assert.deepEqual([members[0]!.clientId, members[0]!.clientHost], ['test', '/127.0.0.1'])
    const nodes = [await open(0), await open(1)]
    const listed = async (statesFilter: string[]) =>
      (await Promise.all(nodes.map(each => each.call(listGroupsSchema, { statesFilter }))))
        .flatMap(({ groups }) => groups)
        .filter(({ groupId }) => groupId === 'managed')
    await until('the nodes agree on the leaders', async () => (await listed(['stable'])).length === 1, waitMs)
    assert.deepEqual(await listed(['Empty']), [])
    const remove = async () =>
      errorName((await admin.call(deleteGroupsSchema, { groupsNames: ['managed'] })).results[0]!)
    assert.equal(await remove(), 'NON_EMPTY_GROUP')
    await member.leave()
    assert.deepEqual([await remove(), await remove()], ['NONE', 'GROUP_ID_NOT_FOUND'])
  })

  it('show a group in `stream groups`, the web UI and the lag metric, and let an operator reset it', async () => {
    await client.streams.create('shown', { partitions: 2 })
    await client.produce('shown', ['a', 'b', 'c'], { partition: 0 })
    const member = await stable(await memberOf('shown', ['shown']))
    await member.commit(0, 1)
    const run = async (...args: string[]) => {
      const shell = fakeShell({ ROUNDHOUSE_NODE: cluster.addresses[0]! })
      await runCli(['stream', 'groups', 'shown', ...args], shell, [groupsSubcommand])
      return shell.stdout.text() + shell.stderr.text()
    }
    const text = await run()
    assert.match(text, /^shown: stable, 1 member, generation 1, Kafka range, lag 2\n/)
    assert.ok(text.includes(member.memberId))
    const page = await fetch(`http://${cluster.addresses[0]}/page/streams/shown`)
    const { groups } = (await page.json()) as { groups: { parts: unknown[] }[] }
    assert.deepEqual(groups[0]!.parts[0], { committed: 1, lag: 2, member: member.memberId })
    const scrape = async (address: string) => (await fetch(`http://${address}/metrics`)).text()
    const hasLag = (text: string) => /^roundhouse_cluster_consumer_lag_records\{.*"shown".*\} 2$/m.test(text)
    await until(
      'a lag metric',
      async () => (await Promise.all(cluster.addresses.map(scrape))).some(hasLag),
      waitMs,
    )
    assert.match(await run('--group', 'shown', '--reset', 'earliest'), /has active members/)
    assert.equal(await member.heartbeat(), 'NONE')
    assert.match(await run('--group', 'shown', '--reset', 'earliest', '--force'), /^shown: empty.* lag 3\n/)
    assert.equal(await member.commit(0, 2), 'UNKNOWN_MEMBER_ID')
  })
})
