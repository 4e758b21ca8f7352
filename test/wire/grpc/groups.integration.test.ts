import assert from 'node:assert/strict'
import { after, before, describe, it } from 'node:test'
import { promisify } from 'node:util'
import { credentials } from '@grpc/grpc-js'
import {
  type CommitGroupRequest,
  type GroupMember,
  type GroupMembership,
  GroupsClient,
  JoinGroupRequest,
} from '../../../src/base/gen/roundhouse/v1/groups.ts'
import { type Client, connect } from '../../../src/client/entry.ts'
import { type SharedCluster, sharedCluster } from '../../support/shared-cluster.ts'

describe('the gRPC service Groups', () => {
  let cluster: SharedCluster
  let client: Client
  let groups: GroupsClient
  before(async () => {
    cluster = await sharedCluster({ nodes: 1 })
    client = await connect({ addresses: cluster.addresses, timeout: 20_000 })
    groups = new GroupsClient(cluster.addresses[0]!, credentials.createInsecure())
    // A name can look like an ID.
    for (const stream of ['orders', '1']) await client.streams.create(stream, { partitions: 2 })
    await client.produce('orders', ['a', 'b', 'c'], { partition: 0 })
  })
  after(async () => {
    groups.close()
    await client.destroy()
  })
  const call = (method: 'join' | 'heartbeat' | 'commit' | 'leave', request: object) =>
    promisify(groups[method].bind(groups) as never as (request: object, done: () => void) => void)(
      request,
    ) as Promise<unknown> as Promise<GroupMembership>
  const join = (request: Partial<JoinGroupRequest>) => call('join', JoinGroupRequest.fromPartial(request))
  const beat = (member: GroupMember | undefined) => call('heartbeat', { member })
  const commit = (request: CommitGroupRequest) => call('commit', request)
  const textOf = ({ assigned }: GroupMembership) =>
    assigned.map(({ stream, partition, offset }) => `${stream}/${partition}@${offset}`).join(' ')

  it('joins by name, and shares its offsets with the other clients', async () => {
    const joined = await join({ group: 'billing', streams: ['orders', '1'] })
    assert.equal(textOf(joined), 'orders/0@0 orders/1@0 1/0@0 1/1@0')
    await commit({ member: joined.member, offsets: [{ stream: 'orders', partition: 0, offset: 2n }] })
    await call('leave', { member: joined.member })
    await assert.rejects(beat(joined.member), { details: /member/ })
    const values: string[] = []
    for await (const { value } of client.consume('orders', { group: 'billing' })) values.push(value)
    assert.deepEqual(values, ['c'])
  })

  it('hands a partition over only after its owner has acknowledged that', async () => {
    const first = await join({ group: 'shared', streams: ['orders'], assign: 'range', memberId: 'z' })
    const second = await join({ group: 'shared', streams: ['orders'], assign: 'range', memberId: 'a' })
    const revoked = await beat(first.member)
    assert.deepEqual([textOf(revoked), textOf(await beat(second.member))], ['orders/1@0', ''])
    await commit({ member: first.member, offsets: [{ stream: 'orders', partition: 0, offset: 1n }] })
    await beat(revoked.member)
    assert.equal(textOf(await beat(second.member)), 'orders/0@1')
  })

  it('starts a new group at the end, and an added partition at its first record', async () => {
    const joined = await join({ group: 'tail', streams: ['orders'], from: 'latest' })
    assert.equal(textOf(joined), 'orders/0@3 orders/1@0')
    await client.streams.change('orders', { partitions: 3 })
    await client.produce('orders', 'new', { partition: 2 })
    assert.equal(textOf(await beat(joined.member)), 'orders/0@3 orders/1@0 orders/2@0')
  })

  it('names what is wrong with a request', async () => {
    const { member } = await join({ group: 'errors', streams: ['orders'] })
    for (const [request, details] of [
      [() => join({ group: 'g', streams: ['missing'] }), /missing/],
      [() => join({ group: 'g' }), /number of streams 0/],
      [() => join({ group: 'g', streams: ['orders'], from: '5' }), /earliest or latest/],
      [() => beat(undefined), /without a member/],
      [() => commit({ member, offsets: [{ stream: '1', partition: 0, offset: 0n }] }), /has joined for/],
    ] as const)
      await assert.rejects(request, { details })
  })
})
