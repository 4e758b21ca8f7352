import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { featureLevels, supportedLevel } from '../../../src/base/feature-levels.ts'
import type { Bytes } from '../../../src/base/lib/bytes.ts'
import { Prng } from '../../../src/base/lib/prng.ts'
import type { DescribedGroup } from '../../../src/core/commands/groups/group-describe.ts'
import type {
  Joined,
  JoinRequest,
  KafkaDescription,
  KafkaOffset,
} from '../../../src/core/keyspace/groups/kafka/messages.ts'
import { limits } from '../../../src/core/keyspace/limits.ts'
import { scaleLimits } from '../../support/scale.ts'
import { rejection, Shard } from './shard.ts'

const sessionMs = 10_000
const rebalanceMs = 25_000
const orders = 7

const protocolsOf = (...names: string[]) => names.map(name => ({ name, metadata: btoa(name) }))

/** A shard with a group `g`. A member `name@instance` is static. Steps return an error's name, or the kind of the result. */
class Fixture extends Shard {
  term = 1
  /** How long its requests have waited for the shard. */
  waitedMs = 0
  /** A request follows every sweep. */
  hasTraffic = true

  override apply(entry: Bytes) {
    this.entries.push(entry)
    return this.machine.apply(this.entries.length, entry, this.term)
  }

  send<Result = { kind: string; error?: string }>(name: string, request: object): Result {
    const text = JSON.stringify({ ...request, receivedMs: this.nowMs - this.waitedMs })
    return JSON.parse(this.call(`GROUP.KAFKA.${name}`, 'g', text) as string)
  }

  private step(name: string, member: string, request: object): string {
    const { kind, error } = this.send(name, { ...identityOf(member), ...request })
    return error ?? kind
  }

  join(member: string, changes: Partial<JoinRequest> = {}): string {
    return this.step('JOIN', member, { ...joinRequest, ...changes })
  }

  rejoin(member: string, changes: Partial<JoinRequest> = {}): string {
    return this.join(member, { admission: 'known', ...changes })
  }

  /** Returns `generation protocol leader members…`. */
  joined(member: string): string {
    const result = this.send<Joined & { error?: string }>('JOINED', identityOf(member))
    if (result.kind !== 'joined') return result.error ?? result.kind
    return [
      result.generation,
      result.protocol,
      result.leader,
      ...result.members.map(each => each.member),
    ].join(' ')
  }

  sync(member: string, generation: number, texts: Record<string, string> = {}): string {
    const assignments = Object.entries(texts).map(([member, text]) => ({
      member,
      bytes: btoa(text),
      partitions: [],
    }))
    const outcome = this.step('SYNC', member, { generation, assignments })
    return outcome === 'waiting' ? this.assignment(member, generation) : outcome
  }

  assignment(member: string, generation: number): string {
    const request = { ...identityOf(member), generation }
    const { kind, error, bytes } = this.send<{ kind: string; error?: string; bytes?: string }>(
      'ASSIGNMENT',
      request,
    )
    return bytes === undefined ? (error ?? kind) : atob(bytes)
  }

  beat(member: string, generation: number): string {
    return this.step('HEARTBEAT', member, { generation })
  }

  leave(...member: string[]): (string | null)[] {
    return this.send('LEAVE', { members: member.map(identityOf) })
  }

  commit(member: string, generation: number, offset: number, metadata = ''): string {
    return this.step('COMMIT', member, {
      generation,
      offsets: [{ stream: orders, partition: 0, offset, metadata }],
    })
  }

  get offset(): KafkaOffset | undefined {
    return this.send<KafkaOffset[]>('OFFSETS', { streams: null })[0]
  }

  /** Returns `state members…`. */
  get state(): string {
    const group: KafkaDescription | null = JSON.parse(this.call('GROUP.KAFKA.DESCRIBE', 'g') as string)
    return group === null ? 'Dead' : [group.state, ...group.members.map(each => each.member)].join(' ')
  }

  /** Advances the clock and runs each sweep on time, as a leader does. */
  wait(ms: number): void {
    const untilMs = this.nowMs + ms
    for (
      let due = this.machine.nextExpiry();
      due !== null && due <= untilMs;
      due = this.machine.nextExpiry()
    ) {
      this.nowMs = Math.max(this.nowMs, due)
      this.sweep()
      // A sweep leaves overdue members a grace period, which the group's next request ends.
      if (this.hasTraffic) this.beat('stranger', 0)
    }
    this.nowMs = untilMs
  }

  /** Waits while the members send heartbeats. */
  waitBeating(ms: number, generation: number, ...member: string[]): void {
    for (let left = ms; left > 0; left -= 1_000) {
      for (const each of member) this.beat(each, generation)
      this.wait(Math.min(left, 1_000))
    }
  }
}

const joinRequest = {
  admission: 'new',
  clientId: 'test',
  host: '/127.0.0.1',
  sessionMs,
  rebalanceMs,
  delayMs: 0,
  protocolType: 'consumer',
  protocols: protocolsOf('range'),
  reads: [{ stream: orders, partitions: 4 }],
  allowed: [],
} as const

function identityOf(who: string) {
  const [member, instance = null] = who.split('@')
  return { member: member!, instance }
}

/** Returns a group in generation 1 whose first member leads. Each member's assignment is its name. */
const stable = (...members: string[]) => stableAt(supportedLevel, ...members)

function stableAt(level: number, ...members: string[]): Fixture {
  const shard = new Fixture()
  shard.level = level
  for (const member of members) shard.join(member, { delayMs: 1 })
  shard.wait(1)
  const names = members.map(member => identityOf(member).member)
  for (const member of members) shard.sync(member, 1, Object.fromEntries(names.map(name => [name, name])))
  assert.equal(shard.state, ['Stable', ...names.toSorted()].join(' '))
  return shard
}

describe('a rebalance of a Kafka group', () => {
  it('waits for all members, gives the leader their metadata, and passes its assignments on', () => {
    const shard = stable('b')
    shard.join('a')
    assert.deepEqual([shard.joined('a'), shard.beat('b', 1)], ['waiting', 'REBALANCE_IN_PROGRESS'])
    assert.equal(shard.sync('b', 1), 'REBALANCE_IN_PROGRESS')
    shard.rejoin('b')
    assert.deepEqual([shard.joined('a'), shard.joined('b')], ['2 range b', '2 range b a b'])
    assert.deepEqual([shard.sync('a', 2, { a: 'not the leader' }), shard.beat('b', 2)], ['waiting', 'done'])
    assert.deepEqual([shard.sync('b', 2, { a: 'all' }), shard.assignment('a', 2)], ['', 'all'])
    assert.equal(shard.sync('b', 2, { b: 'too late' }), '')
    assert.deepEqual([shard.beat('a', 1), shard.sync('a', 1)], Array(2).fill('ILLEGAL_GENERATION'))
  })

  it('delays the first generation for members that start together, but not beyond the rebalance timeout', () => {
    const shard = new Fixture()
    for (const member of ['a', 'b', 'c']) {
      shard.join(member, { delayMs: 10_000 })
      shard.wait(8_000)
    }
    assert.equal(shard.joined('a'), 'waiting')
    shard.wait(1_000)
    assert.equal(shard.joined('a'), '1 range a a b c')
  })

  it('delivers an assignment although the next rebalance has begun, as cooperative assignors need', () => {
    const shard = stable('a')
    shard.join('b')
    shard.rejoin('a')
    shard.sync('b', 2)
    shard.sync('a', 2, { b: 'some' })
    shard.rejoin('a', { protocols: [{ name: 'range', metadata: btoa('released') }] })
    assert.deepEqual([shard.assignment('b', 2), shard.beat('b', 2)], ['some', 'REBALANCE_IN_PROGRESS'])
  })

  it('starts over if a member joins before the leader has assigned', () => {
    const shard = stable('a')
    shard.join('b')
    shard.rejoin('a')
    shard.sync('b', 2)
    shard.join('c')
    assert.deepEqual([shard.assignment('b', 2), shard.sync('a', 2)], Array(2).fill('REBALANCE_IN_PROGRESS'))
  })

  it('is not started by a follower that repeats its join, but by the leader or by new metadata', () => {
    const shard = stable('a', 'b')
    shard.rejoin('b')
    assert.deepEqual([shard.joined('b'), shard.sync('b', 1), shard.state], ['1 range a', 'b', 'Stable a b'])
    shard.rejoin('a')
    shard.rejoin('b')
    for (const member of ['a', 'b']) shard.rejoin(member)
    assert.equal(shard.joined('a'), '2 range a a b')
    shard.rejoin('b', { protocols: protocolsOf('range', 'sticky') })
    assert.equal(shard.state, 'PreparingRebalance a b')
  })

  it('selects the common protocol with the most votes, and rejects a member without a common one', () => {
    const shard = new Fixture()
    shard.join('a', { delayMs: 1, protocols: protocolsOf('own', 'range', 'sticky') })
    for (const member of ['b', 'c'])
      shard.join(member, { delayMs: 1, protocols: protocolsOf('sticky', 'range') })
    for (const changes of [{ protocols: protocolsOf('own') }, { protocolType: 'connect' }, { protocols: [] }])
      assert.equal(shard.join('d', changes), 'INCONSISTENT_GROUP_PROTOCOL')
    shard.wait(1)
    const { protocol, members } = shard.send<Joined>('JOINED', identityOf('a'))
    assert.deepEqual([protocol, ...members.map(each => atob(each.metadata))], Array(4).fill('sticky'))
  })

  it('drops a member that sends heartbeats but never rejoins, and keeps those that wait longer than a session', () => {
    const shard = stable('a')
    shard.join('b')
    shard.waitBeating(rebalanceMs - 1, 1, 'a')
    assert.equal(shard.joined('b'), 'waiting')
    shard.wait(1)
    assert.deepEqual([shard.joined('b'), shard.beat('a', 1)], ['2 range b b', 'UNKNOWN_MEMBER_ID'])
  })

  it('drops a leader that sends heartbeats but never assigns', () => {
    const shard = stable('a')
    shard.join('b')
    shard.rejoin('a')
    shard.sync('b', 2)
    shard.waitBeating(rebalanceMs, 2, 'a')
    assert.deepEqual(
      [shard.state, shard.assignment('b', 2)],
      ['PreparingRebalance b', 'REBALANCE_IN_PROGRESS'],
    )
  })

  it('waits for a reserved member ID until it joins, leaves or expires', () => {
    for (const end of [
      (shard: Fixture) => shard.rejoin('b'),
      (shard: Fixture) => shard.leave('b'),
      (shard: Fixture) => shard.wait(sessionMs),
    ]) {
      const shard = stable('a')
      assert.deepEqual(
        [shard.join('b', { admission: 'reserve' }), shard.state],
        ['MEMBER_ID_REQUIRED', 'Stable a'],
      )
      shard.rejoin('a')
      assert.equal(shard.joined('a'), 'waiting')
      end(shard)
      assert.match(shard.joined('a'), /^2 range a a/)
    }
    assert.deepEqual([new Fixture().rejoin('a'), stable('a').rejoin('b')], Array(2).fill('UNKNOWN_MEMBER_ID'))
  })
})

describe('the session of a Kafka member', () => {
  it('ends after its timeout without a heartbeat or a commit, and no sooner', () => {
    const shard = stable('a', 'b', 'c')
    shard.wait(sessionMs - 1)
    assert.deepEqual(
      [shard.beat('a', 1), shard.commit('b', 1, 5), shard.state],
      ['done', 'done', 'Stable a b c'],
    )
    shard.wait(1)
    assert.equal(shard.state, 'PreparingRebalance a b')
    shard.wait(sessionMs)
    assert.equal(shard.state, 'Empty')
  })

  it('starts over at a new leader of the shard, below feature level 9', () => {
    const shard = stableAt(8, 'a', 'b')
    shard.wait(sessionMs - 1)
    shard.term++
    shard.wait(sessionMs)
    assert.equal(shard.beat('a', 1), 'done')
    shard.wait(1)
    assert.equal(shard.state, 'PreparingRebalance a')
  })

  it('ends at the next heartbeat of another member, without waiting for a sweep', () => {
    const shard = stable('a', 'b')
    shard.nowMs += sessionMs
    assert.deepEqual([shard.beat('a', 1), shard.state], ['REBALANCE_IN_PROGRESS', 'PreparingRebalance a'])
  })
})

describe('a Kafka group whose shard changes its leader', () => {
  function beating(level: number, ...members: string[]): Fixture {
    const shard = stableAt(level, ...members)
    shard.waitBeating(1_000, 1, ...members)
    return shard
  }

  /** A consumer restarts under a new ID, as kafkajs does after a crash. Returns how long its JoinGroup waits. */
  function joinWaitMs(level: number, electionEveryMs: number): number {
    const shard = beating(level, 'old')
    shard.join('new', { rebalanceMs: 60_000 })
    const stepMs = 250
    for (let waitedMs = stepMs; waitedMs < 600_000; waitedMs += stepMs) {
      shard.nowMs += stepMs
      if (waitedMs % electionEveryMs === 0) shard.term++
      // This is what the coordinator does for a waiting request.
      const { kind, dueMs } = shard.send<{ kind: string; dueMs: number }>('JOINED', identityOf('new'))
      if (kind !== 'waiting') return waitedMs
      if (dueMs <= shard.nowMs) shard.beat('', -1)
    }
    return Infinity
  }

  it('removes a dead member although elections are more frequent than its session timeout', () => {
    for (const everyMs of [5_000, 7_000, 8_500]) {
      assert.equal(joinWaitMs(featureLevels.groupElections - 1, everyMs), Infinity)
      const waitMs = joinWaitMs(featureLevels.groupElections, everyMs)
      assert.ok(waitMs >= sessionMs - 1_000 && waitMs <= 2 * sessionMs, `${waitMs} ms`)
    }
  })

  it('keeps its members through long outages that follow each other', () => {
    const shard = beating(featureLevels.groupElections, 'a', 'b')
    for (const first of [() => shard.sweep(), () => shard.beat('a', 1), () => shard.commit('a', 1, 0)]) {
      shard.nowMs += 5 * sessionMs
      shard.term++
      first()
      shard.wait(1_000)
    }
    assert.deepEqual([shard.beat('a', 1), shard.beat('b', 1), shard.state], ['done', 'done', 'Stable a b'])
  })

  it('extends a rebalance by the outage, and counts it once if requests have waited for it', () => {
    const shard = beating(featureLevels.groupElections, 'a', 'b')
    shard.wait(sessionMs / 2)
    shard.rejoin('a')
    shard.nowMs += 2 * rebalanceMs
    shard.term++
    shard.waitedMs = 2_000
    shard.beat('', -1)
    shard.waitedMs = 0
    shard.nowMs += sessionMs / 2 - 1_001
    shard.beat('', -1)
    assert.equal(shard.state, 'PreparingRebalance a b')
    shard.nowMs += 1
    shard.beat('', -1)
    assert.equal(shard.joined('a'), '2 range a a')
  })
})

describe('a Kafka group in a stalled shard', () => {
  function beating(...members: string[]): Fixture {
    const shard = stableAt(6, ...members)
    shard.hasTraffic = false
    shard.waitBeating(1_000, 1, ...members)
    return shard
  }

  /** The requests that follow arrived when the stall began. */
  function stall(shard: Fixture, ms: number): void {
    shard.nowMs += ms
    shard.waitedMs += ms
  }

  it('keeps the members whose heartbeats were waiting', () => {
    const shard = beating('a', 'b')
    stall(shard, 3 * sessionMs)
    assert.deepEqual([shard.beat('a', 1), shard.beat('b', 1), shard.state], ['done', 'done', 'Stable a b'])
  })

  it('keeps them if a sweep comes first, or if only a commit was waiting', () => {
    const shard = beating('a', 'b')
    for (let round = 0; round < 2; round++) {
      stall(shard, 3 * sessionMs)
      shard.sweep()
      assert.equal(shard.commit('a', 1, round), 'done')
      shard.waitedMs = 0
      assert.deepEqual([shard.beat('a', 1), shard.beat('b', 1), shard.state], ['done', 'done', 'Stable a b'])
    }
  })

  it('keeps them if another stall comes between their heartbeats', () => {
    const shard = beating('a', 'b', 'c')
    for (const member of ['a', 'b', 'c']) {
      stall(shard, 2 * sessionMs)
      assert.equal(shard.beat(member, 1), 'done')
    }
    assert.equal(shard.state, 'Stable a b c')
  })

  it('extends a rebalance', () => {
    const shard = beating('a', 'b')
    shard.rejoin('a')
    stall(shard, 2 * rebalanceMs)
    assert.equal(shard.beat('b', 1), 'REBALANCE_IN_PROGRESS')
    shard.waitedMs = 0
    shard.rejoin('b')
    assert.equal(shard.joined('a'), '2 range a a b')
  })

  it('removes a silent member once the shard has been available for its session, however often it stalls', () => {
    const shard = beating('a', 'b', 'silent')
    for (let availableMs = 1_000; availableMs < sessionMs; availableMs += 1_000) {
      stall(shard, 5_000)
      assert.deepEqual([shard.beat('a', 1), shard.beat('b', 1)], ['done', 'done'])
      shard.waitedMs = 0
      shard.nowMs += 1_000
    }
    assert.deepEqual([shard.beat('a', 1), shard.state], ['REBALANCE_IN_PROGRESS', 'PreparingRebalance a b'])
  })

  it('gives one grace period if all members are silent, which the next request ends', () => {
    const [silent, resumed] = [beating('a', 'b'), beating('a', 'b')]
    silent.wait(sessionMs + limits.groupGraceMs - 1_001)
    assert.equal(silent.state, 'Stable a b')
    silent.wait(1)
    assert.equal(silent.state, 'Empty')
    resumed.wait(sessionMs)
    assert.deepEqual([resumed.beat('a', 1), resumed.state], ['REBALANCE_IN_PROGRESS', 'PreparingRebalance a'])
  })

  it('starts its first generation at the heartbeat that follows the initial delay', () => {
    const shard = new Fixture()
    shard.level = 6
    shard.hasTraffic = false
    shard.join('a', { delayMs: 500 })
    shard.nowMs += 500
    shard.beat('', -1)
    assert.equal(shard.joined('a'), '1 range a a')
  })

  it('is applied as before below feature level 6', () => {
    const shard = stableAt(5, 'a', 'b')
    stall(shard, sessionMs)
    assert.deepEqual([shard.beat('a', 1), shard.state], ['REBALANCE_IN_PROGRESS', 'PreparingRebalance a'])
  })
})

describe('a static Kafka member', () => {
  it('restarts without a rebalance, keeps its assignment and its leadership, and fences its old ID', () => {
    const shard = stable('a@x', 'b')
    const joined = shard.send<Joined>('JOIN', { ...identityOf('c@x'), ...joinRequest })
    assert.deepEqual([joined.generation, joined.leader, joined.members], [1, 'a', []])
    assert.deepEqual([shard.sync('c@x', 1), shard.state], ['a', 'Stable b c'])
    const fenced = [
      shard.beat('a@x', 1),
      shard.commit('a@x', 1, 1),
      shard.rejoin('a@x'),
      shard.sync('a@x', 1),
    ]
    assert.deepEqual([...fenced, ...shard.leave('a@x')], Array(5).fill('FENCED_INSTANCE_ID'))
    shard.rejoin('c@x')
    assert.equal(shard.state, 'PreparingRebalance b c')
  })

  it('causes a rebalance if it restarts with other streams, or while the leader assigns', () => {
    const shard = stable('a', 'b@x')
    assert.equal(shard.join('c@x', { reads: [], allowed: [orders] }), 'waiting')
    shard.rejoin('a')
    shard.join('d@x')
    assert.deepEqual([shard.state, shard.joined('c@x')], ['PreparingRebalance a d', 'FENCED_INSTANCE_ID'])
  })

  it('stays through a rebalance that it misses, but does not lead it', () => {
    const shard = stable('a@x')
    shard.join('b')
    shard.waitBeating(rebalanceMs, 1, 'a@x')
    assert.deepEqual([shard.joined('b'), shard.beat('a@x', 1)], ['2 range b a b', 'ILLEGAL_GENERATION'])
  })

  it('is removed by its instance ID', () => {
    const shard = stable('a@x', 'b')
    assert.deepEqual(shard.leave('@y', '@x', '@x'), ['UNKNOWN_MEMBER_ID', null, 'UNKNOWN_MEMBER_ID'])
    assert.equal(shard.state, 'PreparingRebalance b')
  })
})

describe('a commit of a Kafka client', () => {
  it('needs the current generation, and is accepted while members give up their partitions', () => {
    const shard = stable('a')
    shard.join('b')
    assert.equal(shard.commit('a', 1, 9), 'done')
    shard.rejoin('a')
    assert.deepEqual(
      [shard.commit('a', 2, 1), shard.commit('a', 1, 1), shard.commit('c', 2, 1), shard.commit('', -1, 1)],
      ['REBALANCE_IN_PROGRESS', 'ILLEGAL_GENERATION', 'UNKNOWN_MEMBER_ID', 'UNKNOWN_MEMBER_ID'],
    )
    assert.equal(shard.offset?.offset, 9)
    assert.equal(new Fixture().commit('a', 1, 1), 'ILLEGAL_GENERATION')
  })

  it('moves backward, keeps its metadata, and hides a negative offset from other protocols', () => {
    const shard = new Fixture()
    shard.commit('', -1, 9)
    shard.commit('', -1, 3, 'é')
    assert.deepEqual(shard.offset, { stream: orders, partition: 0, offset: 3, metadata: 'é' })
    assert.deepEqual(shard.call('GROUP.OFFSETS', 'g'), [['7 0', '3']])
    shard.commit('', -1, -2)
    assert.deepEqual([shard.offset?.offset, shard.call('GROUP.OFFSETS', 'g')], [-2, []])
  })

  it('keeps a group without members for another 30 days', () => {
    const shard = new Fixture()
    for (const offset of [1, 2]) {
      shard.commit('', -1, offset)
      shard.wait(limits.groupEmptyMs - 1)
    }
    assert.equal(shard.offset?.offset, 2)
    shard.wait(1)
    assert.equal(shard.state, 'Dead')
  })
})

describe('a Kafka group', () => {
  const groupRows = (shard: Shard) => Object.keys(shard.dump()).filter(key => !key.startsWith('c'))

  it('leaves no row behind when it expires without offsets or is deleted', () => {
    const [unused, deleted] = [stable('a'), stable('a', 'b@x')]
    unused.wait(sessionMs + limits.kafkaUnusedGroupMs)
    assert.throws(() => deleted.call('GROUP.DELETE', 'g'), rejection('GROUP_ACTIVE'))
    deleted.call('GROUP.DELETE', 'g', 'FORCE')
    assert.deepEqual([groupRows(unused), groupRows(deleted)], [[], []])
  })

  it('excludes members of our own protocol until it is empty, and the reverse', () => {
    const shard = stable('a')
    const joinOwn = () => shard.call('GROUP.JOIN', 'g', 'own', '5000', 'sticky', '7', '4')
    assert.throws(joinOwn, rejection('GROUP_STRATEGY'))
    assert.throws(() => shard.call('GROUP.START', 'g', '7', '0', '9'), rejection('GROUP_STRATEGY'))
    assert.equal(shard.call('GROUP.LEAVE', 'g', 'a'), true)
    joinOwn()
    assert.equal(shard.join('b'), 'INCONSISTENT_GROUP_PROTOCOL')
    shard.wait(5_000)
    shard.join('b')
    const { protocol, strategy, state }: DescribedGroup = JSON.parse(
      shard.call('GROUP.DESCRIBE', 'g') as string,
    )
    assert.deepEqual([protocol, strategy, state], ['kafka', 'range', 'moving'])
  })

  it('is listed for each of its streams, and a new member must have the rights to all of them', () => {
    const shard = stable('a')
    const reads = [{ stream: 9, partitions: 1 }]
    assert.deepEqual(shard.send('JOIN', { ...identityOf('b'), ...joinRequest, reads }), {
      kind: 'needs-rights',
      streams: [orders],
    })
    shard.join('b', { reads, allowed: [orders] })
    for (const stream of ['7', '9'])
      assert.deepEqual(shard.call('GROUP.KAFKA.LIST', stream), [['g', 'PreparingRebalance consumer']])
    assert.deepEqual(shard.call('GROUP.LIST', '8'), [])
  })

  it('limits its members, including reserved IDs, and the size of their metadata', t => {
    scaleLimits(t, limits, { kafkaMembersMax: 100 })
    const shard = stable('a')
    const protocols = [{ name: 'range', metadata: btoa('x'.repeat(limits.kafkaGroupBytesMax)) }]
    assert.equal(shard.join('large', { protocols }), 'GROUP_MAX_SIZE_REACHED')
    for (let i = 1; i < limits.kafkaMembersMax; i++) shard.join(`${i}`, { admission: 'reserve' })
    assert.deepEqual([shard.join('b'), shard.rejoin('1')], ['GROUP_MAX_SIZE_REACHED', 'waiting'])
  })

  it('rejects a request with a missing or invalid field', () => {
    const shard = new Fixture()
    const valid = { ...identityOf('a'), ...joinRequest }
    for (const field of Object.keys(valid))
      for (const value of [undefined, -1, {}, [null], 'x'.repeat(256)])
        assert.throws(
          () => shard.send('JOIN', { ...valid, [field]: value }),
          rejection('INVALID_ARGUMENT'),
          field,
        )
    for (const text of ['', 'null', '[]', '{'])
      assert.throws(() => shard.call('GROUP.KAFKA.SYNC', 'g', text), rejection('INVALID_ARGUMENT'))
  })

  it('ends every wait and removes all rows, whatever its members did before they fell silent', () => {
    for (let seed = 1; seed <= 10; seed++) {
      const [shard, random] = [new Fixture(), new Prng(seed)]
      const pick = <Item>(...items: Item[]) => items[random.below(items.length)]!
      for (let step = 0; step < 100; step++) {
        const member = pick('a', 'b', 'c', 'd@x', 'e@x', 'f@y', 'a@x', 'd')
        const generation = Number.parseInt(shard.joined(member), 10) || 0
        const changes = {
          admission: pick('new', 'known', 'reserve'),
          delayMs: pick(0, 500),
          rebalanceMs: pick(100, rebalanceMs),
          protocols: pick(protocolsOf('range'), protocolsOf('sticky', 'range'), protocolsOf('sticky')),
        } as const
        pick<() => unknown>(
          () => shard.join(member, changes),
          () => shard.join(member, changes),
          () => shard.sync(member, generation, { a: 'x', d: 'y' }),
          () => shard.beat(member, generation),
          () => shard.leave(member),
          () => shard.wait(pick(100, 3_000)),
          () => [shard.state, shard.term++],
        )()
      }
      shard.wait(6 * rebalanceMs + limits.kafkaUnusedGroupMs)
      assert.deepEqual(groupRows(shard), [], `seed ${seed}`)
    }
  })
})

it('the leader epoch of a Kafka commit is stored from feature level 7 on, if it is valid', () => {
  const stored = (level: number, leaderEpoch: unknown) => {
    const shard = new Fixture()
    shard.level = level
    const offsets = [{ stream: orders, partition: 0, offset: 1, metadata: '', leaderEpoch }]
    assert.equal(shard.send('COMMIT', { ...identityOf(''), generation: -1, offsets }).kind, 'done')
    return shard.offset!.leaderEpoch
  }
  assert.deepEqual(
    [stored(7, 0), stored(6, 3), stored(7, 'x'), stored(7, -1)],
    [0, undefined, undefined, undefined],
  )
})
