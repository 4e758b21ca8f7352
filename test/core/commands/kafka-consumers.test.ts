import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { featureLevels, supportedLevel } from '../../../src/base/feature-levels.ts'
import type { DescribedGroup } from '../../../src/core/commands/groups/group-describe.ts'
import type {
  ConsumerGroupDescription,
  ConsumerSettings,
  MemberStatus,
} from '../../../src/core/keyspace/groups/kafka/consumer-messages.ts'
import type { GroupAge, KafkaOffset } from '../../../src/core/keyspace/groups/kafka/messages.ts'
import { postponementLimits } from '../../../src/core/keyspace/groups/kafka/postponed.ts'
import { GroupStore } from '../../../src/core/keyspace/groups/store.ts'
import { consumerTimes, limits } from '../../../src/core/keyspace/limits.ts'
import { consumerSettings } from './consumer-request.ts'
import { rejection, Shard } from './shard.ts'

const { sessionMs, rebalanceMs } = consumerSettings
const { timeoutMs, intervalMs } = consumerTimes(sessionMs)
const orders = 7
const dayMs = 24 * 3_600_000

/** A shard with a group `g`. */
class Fixture extends Shard {
  override level: number = supportedLevel

  send<Result = { kind: string; error?: string; epoch?: number }>(name: string, request: object): Result {
    return JSON.parse(this.call(`GROUP.KAFKA.${name}`, 'g', JSON.stringify(request)) as string)
  }

  get group(): ConsumerGroupDescription | null {
    return JSON.parse(this.call('GROUP.KAFKA.DESCRIBE', 'g') as string)
  }

  get streamsWithOffsets(): number[] {
    return this.send<KafkaOffset[]>('OFFSETS', { streams: null }).map(({ stream }) => stream)
  }

  /** Returns members that have shared their partitions. A member `name@instance` is static. */
  stable<const Names extends readonly string[]>(...names: Names) {
    const members = names.map(name => new Member(this, name))
    settle(...members)
    return members as { [Index in keyof Names]: Member }
  }

  /** Advances the clock and runs each sweep on time, while the members renew their sessions. */
  wait(ms: number, ...alive: Member[]): void {
    for (const untilMs = this.nowMs + ms; this.nowMs < untilMs; ) {
      if (alive.length > 0) this.send('RENEW', { members: alive.map(({ id }) => ({ member: id, agoMs: 0 })) })
      const nextMs = Math.min(untilMs, this.machine.nextExpiry() ?? Infinity)
      this.nowMs = Math.max(this.nowMs, alive.length > 0 ? Math.min(nextMs, this.nowMs + intervalMs) : nextMs)
      if (this.nowMs >= (this.machine.nextExpiry() ?? Infinity)) this.sweep()
    }
  }
}

/** Its steps return the name of an error, or else the assignment as `stream:partitions …`. */
class Member {
  readonly id: string
  epoch = 0
  assigned: NonNullable<MemberStatus['assigned']> = []
  reads = [{ stream: orders, partitions: 4 }]
  replaced: number[] = []
  settings: ConsumerSettings = consumerSettings
  private readonly shard: Fixture
  private readonly identity: { member: string; instance: string | null }

  constructor(shard: Fixture, name: string) {
    const [member, instance = null] = name.split('@') as [string, string?]
    this.shard = shard
    this.id = member
    this.identity = { member, instance }
  }

  /** Sends a heartbeat whose response is lost. By default, the member has released what it was told to. */
  send(changes: object = {}) {
    const { epoch, settings, reads, replaced, assigned: owned } = this
    const subscription = epoch === 0 ? { settings, reads, replaced } : null
    return this.shard.send('RECONCILE', {
      ...this.identity,
      epoch,
      subscription,
      owned,
      allowed: [orders],
      ...changes,
    })
  }

  beat(changes: object = {}): string {
    const { error, epoch, kind } = this.send(changes)
    if (epoch === undefined) return error ?? kind
    const status = this.shard.send<MemberStatus>('MEMBER', { ...this.identity, epoch, showsAssignment: true })
    this.epoch = status.epoch
    this.assigned = status.assigned!
    return this.assigned.map(({ stream, partitions }) => `${stream}:${partitions.join('')}`).join(' ')
  }

  subscribe(): string {
    const { settings, reads, replaced } = this
    return this.beat({ subscription: { settings, reads, replaced } })
  }

  commit(partition: number, changes: object = {}): string {
    const offsets = [{ stream: orders, partition, offset: 5, metadata: '' }]
    const { error, kind } = this.shard.send('COMMIT', {
      ...this.identity,
      generation: this.epoch,
      offsets,
      ...changes,
    })
    return error ?? kind
  }
}

function settle(...members: Member[]): string[] {
  for (let round = 0; round < 4; round++) for (const member of members) member.beat()
  return members.map(member => member.beat())
}

const all = [{ stream: orders, partitions: [0, 1, 2, 3] }]

describe('a group of the Kafka consumer protocol', () => {
  it('grants a partition only after its owner has released it', () => {
    const shard = new Fixture()
    const [a] = shard.stable('a')
    const b = new Member(shard, 'b')
    assert.deepEqual([b.beat(), a.beat(), b.beat()], ['', '7:01', ''])
    assert.deepEqual([a.beat({ owned: all }), a.beat({ owned: null }), b.beat()], ['7:01', '7:01', ''])
    assert.equal(shard.group!.state, 'Reconciling')
    assert.deepEqual([a.beat(), b.beat(), shard.group!.state], ['7:01', '7:23', 'Stable'])
    assert.deepEqual([b.send({ epoch: -1 }).epoch, a.beat()], [-1, '7:0123'])
  })

  it('sends a member no other assignment until it has confirmed its revocation', () => {
    const shard = new Fixture()
    const [a, b, c, d] = [...'abcd'].map(name =>
      Object.assign(new Member(shard, name), {
        settings: { ...consumerSettings, assignor: 'range' },
        reads: [{ stream: orders, partitions: 6 }],
      }),
    ) as [Member, Member, Member, Member]
    assert.deepEqual(settle(a, b, c), ['7:01', '7:23', '7:45'])
    a.send({ epoch: -1 })
    assert.equal(b.beat(), '7:2')
    const { epoch } = b
    d.beat()
    assert.deepEqual([b.beat({ owned: null }), b.beat({ owned: all }), b.epoch], ['7:2', '7:2', epoch])
    // The new member has cost it another partition, which also comes before the grants.
    assert.deepEqual([b.beat(), b.beat()], ['', '7:01'])
    assert.deepEqual(settle(b, c, d), ['7:01', '7:23', '7:45'])
  })

  it('releases nothing for a late copy of a heartbeat or a join', () => {
    const shard = new Fixture()
    const [a] = shard.stable('a')
    const b = new Member(shard, 'b')
    b.beat()
    const { epoch } = a
    a.send({ owned: [] })
    a.beat({ owned: all })
    a.send({ epoch, owned: [] })
    a.send({ epoch: 0, owned: [], subscription: { settings: a.settings, reads: a.reads, replaced: [] } })
    assert.equal(b.beat(), '')
    assert.deepEqual(settle(a, b), ['7:01', '7:23'])
  })

  it('repeats a lost response, and fences any other epoch', () => {
    const shard = new Fixture()
    const [a] = shard.stable('a')
    new Member(shard, 'b').beat()
    const lost = a.send().epoch!
    new Member(shard, 'c').beat()
    assert.deepEqual([a.beat(), a.epoch], ['7:01', lost])
    for (const epoch of [1, lost + 1]) assert.equal(a.beat({ epoch }), 'FENCED_MEMBER_EPOCH')
    assert.equal(a.beat({ member: 'x' }), 'UNKNOWN_MEMBER_ID')
  })

  it('moves a partition at once that its owner was never sent', () => {
    const shard = new Fixture()
    const [a, b] = shard.stable('a', 'b')
    b.send({ epoch: -1 })
    assert.deepEqual([new Member(shard, 'c').beat(), a.beat()], ['7:23', '7:01'])
  })

  it('returns a revoked partition to its owner only after the release', () => {
    const shard = new Fixture()
    const [a] = shard.stable('a')
    const b = new Member(shard, 'b')
    assert.deepEqual([b.beat(), a.beat()], ['', '7:01'])
    b.send({ epoch: -1 })
    assert.deepEqual([a.beat({ owned: all }), a.beat()], ['7:01', '7:0123'])
  })

  it('accepts a commit of an earlier epoch only for a partition that has stayed', () => {
    const shard = new Fixture()
    const [a] = shard.stable('a')
    const b = new Member(shard, 'b')
    const old = { generation: a.epoch }
    assert.deepEqual([b.beat(), a.beat(), a.commit(3), a.commit(3, old)], ['', '7:01', 'done', 'done'])
    settle(a, b)
    assert.deepEqual([a.commit(0, old), a.commit(3, old)], ['done', 'STALE_MEMBER_EPOCH'])
    assert.equal(a.commit(0, { generation: a.epoch + 1 }), 'STALE_MEMBER_EPOCH')
    assert.equal(a.commit(0, { member: '', generation: -1 }), 'UNKNOWN_MEMBER_ID')
  })

  it('removes a silent member after its session, and one that keeps a revoked partition', () => {
    const shard = new Fixture()
    const [a, b] = shard.stable('a', 'b')
    shard.wait(timeoutMs - 1, a)
    assert.equal(a.beat(), '7:01')
    shard.wait(1, a)
    assert.deepEqual([a.beat(), b.beat(), b.commit(2)], ['7:0123', 'UNKNOWN_MEMBER_ID', 'UNKNOWN_MEMBER_ID'])

    const c = new Member(shard, 'c')
    c.beat()
    shard.wait(2 * rebalanceMs, a, c)
    assert.equal(a.beat(), '7:01')
    shard.wait(rebalanceMs - 1, a, c)
    assert.equal(c.beat(), '')
    shard.wait(1, a, c)
    assert.deepEqual([c.beat(), a.beat()], ['7:0123', 'UNKNOWN_MEMBER_ID'])
  })

  for (const first of ['a sweep', 'a member'])
    it(`keeps its members if ${first} is the first to arrive after an outage`, () => {
      const shard = new Fixture()
      const [a, b] = shard.stable('a', 'b')
      shard.nowMs += timeoutMs + 1
      if (first === 'a sweep') shard.sweep()
      shard.wait(limits.groupGraceMs - 1, a)
      assert.deepEqual(settle(a, b), ['7:01', '7:23'])
    })

  for (const [who, instance] of [
    ['its successor restarts', '@1'],
    ['other members join and leave', ''],
  ])
    it(`removes a crashed member although ${who} again and again`, () => {
      const shard = new Fixture()
      shard.stable(`crashed${instance}`)
      const stepMs = limits.groupGraceMs / 2
      for (let ms = 0; ms < timeoutMs + limits.groupGraceMs; ms += stepMs) {
        const next = new Member(shard, `at${ms}${instance}`)
        next.beat()
        next.send({ epoch: -1 })
        shard.wait(stepMs)
      }
      assert.equal(new Member(shard, `last${instance}`).beat(), '7:0123')
    })

  for (const assignor of ['uniform', 'range'] as const)
    it(`keeps the partitions of a static member for its successor, with the ${assignor} assignor`, () => {
      const shard = new Fixture()
      const [a, b, next] = ['a@1', 'b@2', 'c@1'].map(name =>
        Object.assign(new Member(shard, name), { settings: { ...consumerSettings, assignor } }),
      ) as [Member, Member, Member]
      assert.deepEqual([...settle(a, b), next.beat()], ['7:01', '7:23', 'UNRELEASED_INSTANCE_ID'])
      a.send({ epoch: -2 })
      shard.wait(sessionMs - 1, b)
      assert.deepEqual(
        [b.beat(), a.beat(), a.commit(0)],
        ['7:23', 'FENCED_MEMBER_EPOCH', 'STALE_MEMBER_EPOCH'],
      )
      assert.deepEqual([next.beat(), b.beat(), a.beat()], ['7:01', '7:23', 'FENCED_INSTANCE_ID'])
      assert.equal(shard.group!.assignor, assignor)
      next.send({ epoch: -2 })
      shard.wait(sessionMs, b)
      assert.equal(b.beat(), '7:0123')
    })

  it('shares a new topic among all members with the same subscription at once', () => {
    const [a, b] = new Fixture().stable('a', 'b')
    a.reads = [...a.reads, { stream: 8, partitions: 2 }]
    assert.deepEqual([a.subscribe(), b.beat()], ['7:01 8:0', '7:23 8:1'])
  })

  it('makes the readers of a restored stream rejoin, and grants nothing before they can know', () => {
    const shard = new Fixture()
    const [a, b] = shard.stable('a', 'b')
    assert.equal(b.commit(2, { replaced: [orders] }), 'UNKNOWN_MEMBER_ID')
    Object.assign(a, { reads: [{ stream: 8, partitions: 4 }], replaced: [orders] })
    assert.deepEqual([a.subscribe(), b.beat()], ['UNKNOWN_MEMBER_ID', 'UNKNOWN_MEMBER_ID'])
    a.epoch = 0
    assert.equal(a.beat(), '')
    shard.wait(2 * intervalMs, a)
    assert.equal(a.beat(), '8:0123')
  })

  it('lets an operator remove members and reset offsets only by force', () => {
    const shard = new Fixture()
    const [a, b, c] = shard.stable('a', 'b@2', 'c')
    assert.deepEqual(shard.send('LEAVE', { members: [{ member: '', instance: '2' }] }), [null])
    assert.equal(shard.call('GROUP.LEAVE', 'g', 'c'), true)
    assert.deepEqual([b.beat(), c.beat()], ['UNKNOWN_MEMBER_ID', 'UNKNOWN_MEMBER_ID'])
    assert.throws(() => shard.call('GROUP.RESET', 'g', '7', '0', '1'), rejection('GROUP_ACTIVE'))
    assert.throws(() => shard.call('GROUP.DELETE', 'g'), rejection('GROUP_ACTIVE'))
    shard.call('GROUP.RESET', 'g', 'FORCE', '7', '0', '1')
    assert.equal(a.beat(), 'UNKNOWN_MEMBER_ID')
  })

  it('changes its protocol only while it is empty, and keeps its offsets', () => {
    const shard = new Fixture()
    const joinNative = () => shard.call('GROUP.JOIN', 'g', 'n', '5000', 'range', '7', '4')
    const joinClassic = () =>
      shard.send('JOIN', {
        ...consumerSettings,
        ...{ member: 'k', instance: null, admission: 'new', delayMs: 0, protocolType: 'consumer' },
        ...{ protocols: [{ name: 'range', metadata: '' }], reads: [], allowed: [orders] },
      })
    const protocol = () =>
      (JSON.parse(shard.call('GROUP.DESCRIBE', 'g') as string) as DescribedGroup).protocol
    const [a] = shard.stable('a')
    a.commit(0)
    assert.deepEqual([joinClassic().error, protocol()], ['INCONSISTENT_GROUP_PROTOCOL', 'kafka'])
    assert.throws(joinNative, rejection('GROUP_STRATEGY'))
    assert.throws(() => shard.call('GROUP.HEARTBEAT', 'g', 'a', String(a.epoch)), rejection('NO_SUCH_MEMBER'))
    for (const [join, id] of [
      [joinClassic, 'k'],
      [joinNative, 'n'],
    ] as const) {
      a.send({ epoch: -1 })
      a.epoch = 0
      join()
      assert.equal(a.beat(), 'INCONSISTENT_GROUP_PROTOCOL')
      shard.call('GROUP.LEAVE', 'g', id)
      assert.equal(a.beat(), '7:0123')
    }
    assert.deepEqual(shard.streamsWithOffsets, [orders])
  })

  it('leaves no row behind once it has been unused for ten minutes', () => {
    const shard = new Fixture()
    shard.stable('a', 'b@2')[0].commit(0, { offsets: [] })
    shard.wait(timeoutMs + limits.groupGraceMs + limits.kafkaUnusedGroupMs)
    assert.deepEqual(
      Object.keys(shard.dump()).filter(key => /^[oe]/.test(key)),
      [],
    )
  })
})

describe('a large group of the Kafka consumer protocol', () => {
  const reads = [{ stream: orders, partitions: 300 }]
  const startedIn = (shard: Fixture, count: number, suffix = (_: number) => '') =>
    Array.from({ length: count }, (_, i) => {
      const member = Object.assign(new Member(shard, `m${i}${suffix(i)}`), { reads })
      member.beat()
      return member
    })
  /** Returns the number of partitions of each member. No partition may have two owners on the way. */
  function shares(shard: Fixture, members: readonly Member[]): number[] {
    const owned = (member: Member) => member.assigned[0]?.partitions ?? []
    for (let round = 0; round < 5; round++) {
      shard.nowMs += postponementLimits.delayMs
      for (const member of members) {
        member.beat()
        const partitions = members.flatMap(owned)
        assert.equal(new Set(partitions).size, partitions.length)
      }
    }
    assert.equal(shard.group!.state, 'Stable')
    return [...new Set(members.map(member => owned(member).length))]
  }

  it('reads all members only a few times while hundreds join, release and leave', t => {
    const shard = new Fixture()
    const loads = t.mock.method(GroupStore.prototype, 'loadMembers')
    const members = startedIn(shard, 150)
    assert.equal(shard.group!.state, 'Reconciling')
    assert.deepEqual(shares(shard, members), [2])
    for (const member of members.splice(50)) member.send({ epoch: -1 })
    assert.deepEqual(shares(shard, members), [6])
    assert.ok(loads.mock.callCount() < postponementLimits.promptMembersMax + 10, `${loads.mock.callCount()}`)
  })

  it('returns the partitions of a static member to its successor at once', () => {
    const shard = new Fixture()
    const members = startedIn(shard, 50, i => `@${i}`)
    shares(shard, members)
    const before = members[7]!.beat()
    members[7]!.send({ epoch: -2 })
    members[7] = Object.assign(new Member(shard, 'next@7'), { reads })
    assert.deepEqual([members[7].beat(), shares(shard, members)], [before, [6]])
  })

  it('rejects the join that exceeds a limit, and not the rebalance after it', () => {
    const shard = new Fixture()
    const members = startedIn(shard, 50)
    const topics = Array.from({ length: 4_000 }, (_, i) => String(i).padEnd(200, '.'))
    const join = (name: string) => {
      const member = Object.assign(new Member(shard, name), {
        reads,
        settings: { ...consumerSettings, topics },
      })
      member.beat()
      return member
    }
    members.push(join('x'), join('y'))
    assert.throws(() => join('z'), rejection('GROUP_FULL'))
    assert.deepEqual(shares(shard, members).sort(), [5, 6])
  })
})

describe('the time at which a group has subscribed to a stream', () => {
  const timesOf = (shard: Fixture) =>
    new Map(shard.send<GroupAge>('OFFSETS', { streams: null, showsAge: true }).subscribed)
  const resubscribe = (member: Member, stream: number, settings = member.settings) => {
    member.reads = [...member.reads, { stream, partitions: 1 }]
    member.send({ subscription: { settings, reads: member.reads, replaced: [] } })
  }

  it('is that of the join if an unchanged subscription gains the stream, and otherwise that of the change', () => {
    const shard = new Fixture()
    const [member] = shard.stable('a')
    const joinedMs = timesOf(shard).get(orders)!
    shard.wait(60_000, member)
    resubscribe(member, 8)
    settle(member)
    resubscribe(member, 9, { ...member.settings, pattern: 'new.*' })
    assert.deepEqual([...timesOf(shard).values()], [joinedMs, joinedMs, shard.nowMs])
  })
})

describe('the offsets of a stream that a running group has left', () => {
  /** The group has committed in two streams, and reads both. Its sessions outlast the test. */
  function running(level: number) {
    const shard = Object.assign(new Fixture(), { level })
    let generation = ''
    const join = (...streams: string[]) => {
      const reply = shard.call(
        'GROUP.JOIN',
        'g',
        'm',
        '5000',
        'range',
        ...streams.flatMap(each => [each, '1']),
      )
      generation = (reply as string[][])[0]![1]!
    }
    const after = (ms: number) => {
      shard.nowMs += ms
      shard.call('GROUP.HEARTBEAT', 'g', 'm', generation)
      return shard.streamsWithOffsets
    }
    join('1', '2')
    shard.call('GROUP.COMMIT', 'g', 'm', generation, '1', '0', '5', '2', '0', '5')
    return { join, after }
  }

  it('expire 30 days after it was last read, however old their commit is', () => {
    const { join, after } = running(featureLevels.offsetExpiry)
    assert.deepEqual(after(45 * dayMs), [1, 2])
    join('2')
    assert.deepEqual([after(30 * dayMs - limits.offsetScanMs), after(limits.offsetScanMs)], [[1, 2], [2]])
  })

  it('stay below their feature level', () => {
    const { join, after } = running(featureLevels.offsetExpiry - 1)
    join('2')
    assert.deepEqual(
      [after(45 * dayMs), after(45 * dayMs)],
      [
        [1, 2],
        [1, 2],
      ],
    )
  })

  it('expire in the consumer protocol, and for a client that commits without joining', () => {
    const shard = new Fixture()
    const [a] = shard.stable('a')
    const commit = (stream: number, changes = {}) =>
      a.commit(0, { offsets: [{ stream, partition: 0, offset: 1, metadata: '' }], ...changes })
    commit(1)
    commit(orders)
    shard.nowMs += 30 * dayMs
    shard.wait(1, a)
    assert.deepEqual(shard.streamsWithOffsets, [orders])
    a.send({ epoch: -1 })
    for (const streams of [[2, orders], [2]]) {
      shard.nowMs += 20 * dayMs
      commit(2, { member: '', generation: -1 })
      assert.deepEqual(shard.streamsWithOffsets, streams)
    }
  })
})
