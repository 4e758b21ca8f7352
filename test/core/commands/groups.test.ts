import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import type { DescribedGroup } from '../../../src/core/commands/groups/group-describe.ts'
import type { Partition } from '../../../src/core/keyspace/groups/rows.ts'
import { largeGroupLimits, limits } from '../../../src/core/keyspace/limits.ts'
import { scaleLimits } from '../../support/scale.ts'
import { readMembership } from './membership.ts'
import { plain, rejection, Shard } from './shard.ts'

const second = 1_000
const timeoutMs = 30 * second
const orders = 7

interface Assignment {
  readonly generation: number
  readonly assigned: string
  readonly revoked: string
}

/** A shard with a group `billing` whose members read stream 7. */
class Fixture extends Shard {
  /** Formats partitions as `0 1 2`, and those of other streams as `9/0`. */
  private reported(name: string, ...args: string[]): Assignment {
    const applied = this.applyOperations([this.operation(name, ...args)])
    if (applied.kind === 'rejected') throw applied.error
    const { generation, assigned, revoked } = readMembership(plain(applied.replies[0]!) as [string, string][])
    const text = (partitions: readonly Partition[]) =>
      partitions
        .map(({ stream, partition }) => (stream === orders ? `${partition}` : `${stream}/${partition}`))
        .join(' ')
    return { generation, assigned: text(assigned), revoked: text(revoked) }
  }

  join(member: string, { strategy = 'sticky', reads = [[orders, 4]], timeout = timeoutMs } = {}): Assignment {
    return this.reported('GROUP.JOIN', 'billing', member, `${timeout}`, strategy, ...reads.flat().map(String))
  }

  beat(member: string, generation: number): Assignment {
    return this.reported('GROUP.HEARTBEAT', 'billing', member, `${generation}`)
  }

  commit(member: string, generation: number, partition: number, offset: number) {
    return this.call(
      'GROUP.COMMIT',
      'billing',
      member,
      `${generation}`,
      `${orders}`,
      `${partition}`,
      `${offset}`,
    )
  }

  reset(...args: string[]) {
    return this.call('GROUP.RESET', 'billing', ...args)
  }

  get offsets() {
    return this.call('GROUP.OFFSETS', 'billing')
  }

  get group(): DescribedGroup {
    return JSON.parse(this.call('GROUP.DESCRIBE', 'billing') as string)
  }

  get members(): string {
    return this.group.members.map(({ member }) => member).join(' ')
  }

  /** Advances the clock and runs each sweep on time, as a leader does. */
  wait(ms: number): void {
    const until = this.nowMs + ms
    for (;;) {
      const due = this.machine.nextExpiry()
      if (due === null || due > until) break
      this.nowMs = Math.max(this.nowMs, due)
      this.sweep()
    }
    this.nowMs = until
  }
}

describe('a member of a consumer group', () => {
  it('has all partitions while it is alone', () =>
    assert.deepEqual(new Fixture().join('a'), { generation: 1, assigned: '0 1 2 3', revoked: '' }))

  it('keeps its remaining partitions, and releases the others before they are reassigned', () => {
    const shard = new Fixture()
    shard.join('a')
    assert.deepEqual(shard.join('b'), { generation: 2, assigned: '', revoked: '' })
    assert.deepEqual(shard.beat('a', 1), { generation: 2, assigned: '0 1', revoked: '2 3' })
    assert.deepEqual(shard.beat('b', 2).assigned, '')
    assert.equal(shard.group.state, 'moving')
    assert.deepEqual(shard.beat('a', 2), { generation: 2, assigned: '0 1', revoked: '' })
    assert.deepEqual(shard.beat('b', 2), { generation: 2, assigned: '2 3', revoked: '' })
    assert.equal(shard.group.state, 'stable')
  })

  it('commits during a rebalance: revoked partitions under its old generation, retained ones under either', () => {
    const shard = new Fixture()
    shard.join('a')
    shard.join('b')
    shard.beat('a', 1)
    for (const [generation, partition] of [
      [1, 0],
      [2, 0],
      [1, 3],
    ] as const)
      assert.equal(shard.commit('a', generation, partition, 10 * generation), true)
    assert.throws(() => shard.commit('a', 2, 3, 20), /is this member's from generation 1 to 1/)
    shard.beat('a', 2)
    assert.throws(() => shard.commit('a', 2, 3, 20), /partition 3 of stream 7 is not this member's/)
    assert.deepEqual(shard.offsets, [
      ['7 0', '20'],
      ['7 3', '10'],
    ])
  })

  it('releases its partitions to the others immediately when it leaves', () => {
    const shard = new Fixture()
    shard.join('a')
    shard.join('b')
    shard.beat('a', 2)
    assert.equal(shard.call('GROUP.LEAVE', 'billing', 'a', '2'), true)
    assert.deepEqual(shard.beat('b', 2), { generation: 3, assigned: '0 1 2 3', revoked: '' })
    assert.equal(shard.call('GROUP.LEAVE', 'billing', 'a', '2'), false)
    assert.throws(() => shard.beat('a', 2), rejection('NO_SUCH_MEMBER'))
    assert.throws(() => shard.commit('a', 2, 0, 1), rejection('NO_SUCH_MEMBER'))
  })

  it('is removed after its timeout without a heartbeat, and no sooner', () => {
    const shard = new Fixture()
    shard.join('a')
    shard.join('b', { timeout: 60 * second })
    shard.wait(20 * second)
    shard.beat('a', 1)
    shard.wait(timeoutMs - 1)
    assert.equal(shard.members, 'a b')
    shard.wait(1)
    assert.equal(shard.members, 'b')
    assert.equal(shard.beat('b', 2).assigned, '0 1 2 3')
    assert.throws(() => shard.commit('a', 1, 0, 5), rejection('NO_SUCH_MEMBER'))
  })

  it('is removed if it does not release revoked partitions for five minutes', () => {
    const shard = new Fixture()
    shard.join('a')
    shard.join('b')
    for (let waited = 0; waited < limits.groupRevokeMs; waited += 10 * second) {
      assert.equal(shard.beat('a', 1).revoked, '2 3')
      assert.equal(shard.beat('b', 2).assigned, '')
      shard.wait(10 * second)
    }
    assert.equal(shard.members, 'b')
    assert.equal(shard.beat('b', 2).assigned, '0 1 2 3')
  })

  it('gets a grace period after the shard was unavailable', () => {
    const shard = new Fixture()
    shard.join('a')
    shard.join('b')
    // The shard has no leader for an hour, so the sweep is an hour late.
    shard.nowMs += 3_600 * second
    shard.sweep()
    assert.equal(shard.members, 'a b')
    shard.nowMs += 5 * second
    shard.beat('a', 1)
    shard.wait(5 * second)
    assert.equal(shard.members, 'a')
    // The grace period applies only once: late sweeps alone do not keep a member.
    shard.join('b')
    shard.nowMs += 3_600 * second
    shard.sweep()
    shard.nowMs += 3_600 * second
    shard.sweep()
    assert.equal(shard.members, '')
  })

  it('starts over when it rejoins, and earlier requests under its name are stale', () => {
    const shard = new Fixture()
    shard.join('a')
    assert.deepEqual(shard.join('a'), { generation: 2, assigned: '0 1 2 3', revoked: '' })
    assert.throws(() => shard.commit('a', 1, 0, 5), rejection('STALE_GENERATION'))
    assert.throws(() => shard.beat('a', 1), rejection('STALE_GENERATION'))
    assert.throws(() => shard.call('GROUP.LEAVE', 'billing', 'a', '1'), rejection('STALE_GENERATION'))
    assert.equal(shard.commit('a', 2, 0, 5), true)
  })

  it('releases its partitions when it rejoins', () => {
    const shard = new Fixture()
    shard.join('a')
    shard.join('b')
    assert.equal(shard.join('a').assigned, '0 1')
    assert.equal(shard.beat('b', 3).assigned, '2 3')
  })

  it('keeps a revoked partition that is reassigned to it before its release', () => {
    const shard = new Fixture()
    shard.join('a')
    shard.join('b')
    assert.equal(shard.beat('a', 1).revoked, '2 3')
    shard.call('GROUP.LEAVE', 'billing', 'b')
    assert.deepEqual(shard.beat('a', 2), { generation: 3, assigned: '0 1 2 3', revoked: '' })
    assert.equal(shard.commit('a', 2, 3, 5), true)
  })

  it('acknowledges an older revocation while newer generations are created', () => {
    const shard = new Fixture()
    shard.join('a')
    shard.join('b')
    shard.beat('a', 1)
    shard.join('c', { reads: [[9, 1]] })
    shard.beat('a', 2)
    assert.equal(shard.beat('b', 2).assigned, '2 3')
  })

  it('is rejected if it sends a generation that never existed', () => {
    const shard = new Fixture()
    shard.join('a')
    assert.throws(() => shard.beat('a', 2), {
      ...rejection('STALE_GENERATION'),
      message: /member "a" sent generation 2, but group "billing" is at generation 1: it never was/,
    })
    assert.throws(() => shard.commit('a', 2, 0, 1), rejection('STALE_GENERATION'))
  })

  it('reads the streams that it subscribes to', () => {
    const shard = new Fixture()
    shard.join('a', {
      reads: [
        [orders, 2],
        [9, 2],
      ],
      strategy: 'range',
    })
    shard.join('b', { reads: [[9, 2]], strategy: 'range' })
    assert.deepEqual(shard.beat('a', 1), { generation: 2, assigned: '0 1 9/0', revoked: '9/1' })
    shard.beat('a', 2)
    assert.equal(shard.beat('b', 2).assigned, '9/1')
    // It unsubscribes from the second stream.
    assert.equal(shard.join('a', { reads: [[orders, 2]], strategy: 'range' }).assigned, '0 1')
    assert.equal(shard.beat('b', 3).assigned, '9/0 9/1')
  })
})

describe('a commit', () => {
  it('silently ignores an offset below the committed one', () => {
    const shard = new Fixture()
    shard.join('a')
    for (const offset of [5, 9, 7, 0]) shard.commit('a', 1, 0, offset)
    assert.deepEqual(shard.offsets, [['7 0', '9']])
  })

  it('is all or nothing', () => {
    const shard = new Fixture()
    shard.join('a')
    shard.join('b')
    shard.beat('a', 2)
    const before = shard.dump()
    assert.throws(
      () => shard.call('GROUP.COMMIT', 'billing', 'a', '2', '7', '0', '5', '7', '3', '5'),
      rejection('STALE_GENERATION'),
    )
    assert.deepEqual({ ...shard.dump(), cclock: '' }, { ...before, cclock: '' })
  })

  it('is rejected for an unknown group or member', () => {
    const shard = new Fixture()
    assert.throws(() => shard.commit('a', 1, 0, 1), rejection('NO_SUCH_GROUP'))
    shard.join('b')
    assert.throws(() => shard.commit('a', 1, 0, 1), {
      ...rejection('NO_SUCH_MEMBER'),
      message: '"a" is not a current member of group "billing": join again',
    })
  })
})

describe('a start', () => {
  const start = (shard: Fixture, ...args: number[]) =>
    shard.call('GROUP.START', 'billing', ...args.map(String))

  it('creates the group, and changes neither an earlier start nor a commit', () => {
    const shard = new Fixture()
    start(shard, orders, 0, 5)
    shard.commit('a', shard.join('a').generation, 1, 3)
    start(shard, orders, 0, 9, orders, 1, 9, orders, 2, 9)
    assert.deepEqual(shard.offsets, [
      ['7 0', '5'],
      ['7 1', '3'],
      ['7 2', '9'],
    ])
  })

  for (const level of [6, 7])
    it(`${level < 7 ? 'does not renew' : 'renews'} the 30 days of an empty group at level ${level}`, () => {
      const shard = new Fixture()
      shard.level = level
      shard.join('a')
      shard.call('GROUP.LEAVE', 'billing', 'a')
      shard.wait(limits.groupEmptyMs - second)
      start(shard, orders, 0, 5)
      shard.wait(limits.groupEmptyMs - 1)
      assert.deepEqual(shard.offsets, level < 7 ? [] : [['7 0', '5']])
      shard.wait(1)
      assert.throws(() => shard.group, rejection('NO_SUCH_GROUP'))
    })

  it('gives way to the first commit of an owner that began earlier', () => {
    const shard = new Fixture()
    shard.join('a')
    start(shard, orders, 0, 9)
    for (const offset of [4, 2]) shard.commit('a', 1, 0, offset)
    assert.deepEqual(shard.offsets, [['7 0', '4']])
  })
})

describe('a reset', () => {
  it('sets offsets to any value, or clears them', () => {
    const shard = new Fixture()
    shard.reset('7', '0', '50', '7', '1', '3')
    shard.reset('7', '0', '20', '7', '1', 'none')
    assert.deepEqual(shard.offsets, [['7 0', '20']])
    assert.equal(shard.group.state, 'empty')
    assert.deepEqual(
      shard.group.offsets.map(({ offset, generation }) => [offset, generation]),
      [[20, 2]],
    )
  })

  it('is rejected while a member owns the partition, and removes such members if forced', () => {
    const shard = new Fixture()
    shard.join('a')
    shard.join('b')
    shard.beat('a', 2)
    shard.commit('a', 2, 0, 50)
    assert.throws(() => shard.reset('7', '0', '20'), rejection('GROUP_ACTIVE'))
    shard.reset('force', '7', '0', '20')
    assert.deepEqual(shard.offsets, [['7 0', '20']])
    assert.equal(shard.members, 'b')
    assert.throws(() => shard.commit('a', 2, 0, 60), rejection('NO_SUCH_MEMBER'))
  })
})

describe('a consumer group', () => {
  it('keeps its offsets for 30 days without members, and is then deleted', () => {
    const shard = new Fixture()
    shard.join('a')
    shard.commit('a', 1, 0, 5)
    shard.call('GROUP.LEAVE', 'billing', 'a')
    assert.equal(shard.group.expiresAtMs, shard.nowMs + limits.groupEmptyMs)
    shard.wait(limits.groupEmptyMs - 1)
    assert.deepEqual(shard.offsets, [['7 0', '5']])
    shard.wait(1)
    assert.throws(() => shard.group, rejection('NO_SUCH_GROUP'))
    shard.sweep()
    const left = Object.keys(shard.dump()).filter(row => row[0] !== 'c')
    assert.deepEqual(left, [])
  })

  it('never reuses a generation, even after it was deleted', () => {
    const shard = new Fixture()
    shard.join('a')
    shard.join('a')
    assert.throws(() => shard.call('GROUP.DELETE', 'billing'), rejection('GROUP_ACTIVE'))
    assert.equal(shard.call('GROUP.DELETE', 'billing', 'FORCE'), true)
    assert.equal(shard.call('GROUP.DELETE', 'billing'), false)
    assert.equal(shard.join('a').generation, 3)
    assert.throws(() => shard.commit('a', 2, 0, 5), rejection('STALE_GENERATION'))
    assert.deepEqual(shard.offsets, [])
  })

  it('takes its strategy from its first member, and rejects a different one', () => {
    const shard = new Fixture()
    shard.join('a', { strategy: 'range' })
    assert.throws(() => shard.join('b', { strategy: 'sticky' }), rejection('GROUP_STRATEGY'))
    shard.call('GROUP.LEAVE', 'billing', 'a')
    shard.join('b', { strategy: 'sticky' })
    assert.equal(shard.group.strategy, 'sticky')
  })

  it('is listed by name, and for a stream if it reads that stream or has an offset in it', () => {
    const shard = new Fixture()
    shard.join('a')
    shard.call('GROUP.RESET', 'audit', '9', '0', '1')
    shard.call('GROUP.JOIN', 'x', 'm', '30000', 'range', '9', '1')
    assert.deepEqual(shard.call('GROUP.LIST'), [
      ['audit', '0 1'],
      ['billing', '1 1'],
      ['x', '1 1'],
    ])
    assert.deepEqual(shard.call('GROUP.LIST', '9'), [
      ['audit', '0 1'],
      ['x', '1 1'],
    ])
  })

  it('is described with its members, their assignments and its offsets', () => {
    const shard = new Fixture()
    shard.join('a')
    shard.commit('a', 1, 2, 5)
    shard.join('b')
    const now = shard.nowMs
    const common = { joinedMs: now, lastHeartbeatMs: now, timeoutMs, reads: [{ stream: 7, partitions: 4 }] }
    assert.deepEqual(shard.group, {
      generation: 2,
      strategy: 'sticky',
      state: 'moving',
      expiresAtMs: null,
      members: [
        {
          member: 'a',
          generation: 1,
          ...common,
          assigned: [{ stream: 7, partitions: [0, 1] }],
          revoked: [{ stream: 7, partitions: [2, 3] }],
          awaited: [],
        },
        {
          member: 'b',
          generation: 2,
          ...common,
          assigned: [],
          revoked: [],
          awaited: [{ stream: 7, partitions: [2, 3] }],
        },
      ],
      offsets: [{ stream: 7, partition: 2, offset: 5, generation: 1, committedMs: now }],
    })
  })

  it('is not a key, and may share its name with one', () => {
    const shard = new Fixture()
    shard.call('SET', 'billing', 'x')
    shard.join('a')
    assert.equal(shard.call('DEL', 'billing'), 1)
    assert.equal(shard.call('DBSIZE'), 0)
    assert.equal(shard.members, 'a')
  })
})

describe('limits of groups', () => {
  it('allow 256 members per group', () => {
    const shard = new Fixture()
    for (let member = 0; member < limits.groupMembersMax; member++) shard.join(`m${member}`)
    assert.throws(() => shard.join('one more'), rejection('GROUP_FULL'))
    assert.equal(shard.join('m7').assigned, '')
  })

  it('allow 4,096 partitions per group', () => {
    const shard = new Fixture()
    shard.join('a', { reads: [[orders, 4_000]] })
    const before = shard.dump()
    assert.throws(() => shard.join('b', { reads: [[9, 97]] }), rejection('GROUP_FULL'))
    assert.deepEqual({ ...shard.dump(), cclock: '' }, { ...before, cclock: '' })
    shard.join('b', { reads: [[9, 96]] })
  })

  it('allow 1,000 groups per shard below feature level 6', () => {
    const shard = new Fixture()
    shard.level = 5
    for (let group = 0; group < limits.groupsMax; group++)
      shard.call('GROUP.RESET', `g${group}`, '1', '0', '0')
    assert.throws(() => shard.join('a'), rejection('GROUP_FULL'))
    shard.call('GROUP.DELETE', 'g0')
    shard.join('a')
  })

  it('let the groups that have been empty longest give way to new ones, from feature level 6', t => {
    // This is still more than the limit of earlier levels.
    scaleLimits(t, largeGroupLimits, { groupsMax: limits.groupsMax + 1 })
    const shard = new Fixture()
    shard.level = 6
    shard.join('a', { timeout: limits.groupTimeoutMsMax })
    const { groupsMax, evictedGroups } = largeGroupLimits
    for (let group = 1; group <= groupsMax; group++, shard.nowMs++)
      shard.call('GROUP.RESET', `g${group}`, '1', '0', '0')
    const offsetsOf = (group: number) => (shard.call('GROUP.OFFSETS', `g${group}`) as unknown[]).length
    assert.deepEqual([1, evictedGroups, evictedGroups + 1, groupsMax].map(offsetsOf), [0, 0, 1, 1])
    assert.equal(shard.beat('a', 1).assigned, '0 1 2 3')
  })

  it('never lose their offsets to a new group, which replaces one without offsets or is rejected', t => {
    scaleLimits(t, largeGroupLimits, { groupsMax: 300 })
    const shard = new Fixture()
    const create = (group: string) => shard.call('GROUP.RESET', group, '1', '0', '0')
    for (let group = 1; group < largeGroupLimits.groupsMax; group++) create(`g${group}`)
    // This one expires after all others.
    shard.nowMs += limits.groupEmptyMs - second
    shard.join('a')
    shard.call('GROUP.LEAVE', 'billing', 'a')
    create('next')
    assert.throws(() => shard.call('GROUP.DESCRIBE', 'billing'), rejection('NO_SUCH_GROUP'))
    assert.throws(() => create('last'), rejection('GROUPS_FULL'))
    assert.deepEqual(shard.call('GROUP.OFFSETS', 'g1'), shard.call('GROUP.OFFSETS', 'next'))
    shard.call('GROUP.DELETE', 'g1')
    create('last')
  })

  it('grow with their stream, and keep the added partitions if the member that reported them leaves', () => {
    const shard = new Fixture()
    shard.join('a', { reads: [[orders, 1]] })
    shard.join('b', { reads: [[orders, 1]] })
    for (const partitions of ['2', '2', '1']) shard.call('GROUP.EXTEND', 'billing', `${orders}`, partitions)
    assert.deepEqual(shard.beat('b', 2), { generation: 3, assigned: '1', revoked: '' })
    shard.call('GROUP.LEAVE', 'billing', 'b')
    assert.equal(shard.beat('a', 3).assigned, '0 1')
  })
})

describe('the parser of group calls', () => {
  const rejected: [code: string, ...call: string[]][] = [
    ['EMPTY_KEY', 'GROUP.JOIN', '', 'm', '30000', 'range', '1', '1'],
    ['EMPTY_KEY', 'GROUP.JOIN', 'g', '', '30000', 'range', '1', '1'],
    ['TOO_LARGE', 'GROUP.JOIN', 'g'.repeat(256), 'm', '30000', 'range', '1', '1'],
    ['TOO_LARGE', 'GROUP.HEARTBEAT', 'g', 'm'.repeat(256), '1'],
    ['INVALID_ARGUMENT', 'GROUP.DESCRIBE', 'a\u0000b'],
    ['INVALID_ARGUMENT', 'GROUP.DESCRIBE', 'a\u007f'],
    ['INVALID_ARGUMENT', 'GROUP.JOIN', 'g', 'm', '999', 'range', '1', '1'],
    ['INVALID_ARGUMENT', 'GROUP.JOIN', 'g', 'm', '3600001', 'range', '1', '1'],
    ['INVALID_ARGUMENT', 'GROUP.JOIN', 'g', 'm', '30000', 'fair', '1', '1'],
    ['INVALID_ARGUMENT', 'GROUP.JOIN', 'g', 'm', '30000', 'range', '-1', '1'],
    ['INVALID_ARGUMENT', 'GROUP.JOIN', 'g', 'm', '30000', 'range', '1', '0'],
    ['INVALID_ARGUMENT', 'GROUP.JOIN', 'g', 'm', '30000', 'range', '1', '4097'],
    ['INVALID_ARGUMENT', 'GROUP.JOIN', 'g', 'm', '30000', 'range', '1', '1', '1', '2'],
    ['WRONG_ARITY', 'GROUP.JOIN', 'g', 'm', '30000', 'range', '1', '1', '2'],
    ['INVALID_ARGUMENT', 'GROUP.HEARTBEAT', 'g', 'm', '0'],
    ['INVALID_ARGUMENT', 'GROUP.COMMIT', 'g', 'm', '1', '1', '0', '-1'],
    ['INVALID_ARGUMENT', 'GROUP.COMMIT', 'g', 'm', '1', '1', '0', '9007199254740992'],
    ['INVALID_ARGUMENT', 'GROUP.COMMIT', 'g', 'm', '1', '1', '0', '1', '1', '0', '2'],
    ['WRONG_ARITY', 'GROUP.COMMIT', 'g', 'm', '1', '1', '0', '1', '1'],
    ['WRONG_ARITY', 'GROUP.RESET', 'g', 'FORCE', '1', '0'],
    ['SYNTAX', 'GROUP.DELETE', 'g', 'NOW'],
    ['INVALID_ARGUMENT', 'GROUP.LIST', 'orders'],
  ]
  for (const [code, name, ...args] of rejected)
    it(`rejects ${name} ${args
      .join(' ')
      .slice(0, 40)
      .replaceAll(/[^ -~]/g, '?')} with ${code}`, () => {
      const shard = new Shard()
      assert.throws(() => shard.call(name!, ...args), rejection(code))
      assert.equal(shard.rows.size, 0)
    })
})
