import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { featureLevels } from '../../../src/base/feature-levels.ts'
import { Prng } from '../../../src/base/lib/prng.ts'
import { KafkaGroup } from '../../../src/core/keyspace/groups/kafka/group.ts'
import { Shortcuts } from '../../../src/core/keyspace/groups/kafka/shortcuts.ts'
import { setLimits } from '../../support/limits/shrink.ts'
import { scale } from '../../support/scale.ts'
import { Shard } from './shard.ts'

const joining = {
  instance: null,
  admission: 'new',
  clientId: 'test',
  host: '',
  sessionMs: 10_000,
  rebalanceMs: 8_000,
  delayMs: 1_000,
  protocolType: 'consumer',
  protocols: [{ name: 'range', metadata: '' }],
  reads: [{ stream: 1, partitions: 4 }],
  allowed: [1, 2],
}

const shardAt = (level: number) => Object.assign(new Shard(), { level })
const send = (shard: Shard, name: string, request: object) =>
  JSON.parse(shard.call(`GROUP.KAFKA.${name}`, 'g', JSON.stringify({ instance: null, ...request })) as string)

/** Applies the deadlines as the heartbeat of a waiting member does. */
function wait(shard: Shard, ms: number): void {
  shard.nowMs += ms
  send(shard, 'HEARTBEAT', { member: '', generation: -1 })
}

describe('a large classic group', () => {
  it('reads all members only a few times while hundreds join and sync', t => {
    const shard = shardAt(featureLevels.memberTallies)
    const saves = t.mock.method(KafkaGroup.prototype, 'save')
    const members = Array.from({ length: 200 }, (_, i) => `m${i}`)
    for (const admission of ['reserve', 'known'])
      for (const member of members.slice(0, 40)) send(shard, 'JOIN', { ...joining, member, admission })
    saves.mock.resetCalls()
    for (const admission of ['reserve', 'known'])
      for (const member of members.slice(40)) send(shard, 'JOIN', { ...joining, member, admission })
    wait(shard, joining.delayMs)
    for (const member of members.toReversed()) send(shard, 'SYNC', { member, generation: 1, assignments: [] })
    for (const member of members) send(shard, 'JOIN', { ...joining, member, admission: 'known' })
    const { generation, members: listed } = send(shard, 'JOINED', { member: 'm0' })
    assert.deepEqual([generation, listed.length, saves.mock.callCount()], [2, members.length, 4])
  })

  it('responds with its shortcuts as it does without them', t => {
    t.after(setLimits(new Map([['core/keyspace/groups/kafka/group:tallyLimits.untalliedMembersMax', 1]])))
    const joins = t.mock.method(Shortcuts.prototype, 'join')
    for (let seed = 1; seed <= scale(2, 8); seed++) {
      const random = new Prng(seed)
      const pick = <Item>(...items: Item[]) => items[random.below(items.length)]!
      const rarely = <Fields>(fields: Fields) => (random.below(12) === 0 ? fields : {})
      const shards = [shardAt(featureLevels.memberTallies - 1), shardAt(featureLevels.memberTallies)]
      let generation = 0
      const both = (name: string, request: object) => {
        // The sweep may be due earlier.
        const [full, short] = shards.map(shard => ({ ...send(shard, name, request), dueMs: 0 }))
        assert.deepEqual(short, full, `seed ${seed}: ${name} ${JSON.stringify(request)}`)
        generation = full.generation ?? generation
      }
      both('JOIN', { ...joining, member: 'a' })
      for (let step = 0; step < 200; step++) {
        const member = pick(...'abcde')
        const draw = random.next()
        if (draw < 0.55)
          both('JOIN', {
            ...joining,
            member,
            admission: pick('new', 'new', 'known', 'known', 'reserve'),
            ...rarely({ instance: pick('x', 'y') }),
            ...rarely({ sessionMs: 1_000, rebalanceMs: pick(500, 20_000), delayMs: pick(0, 3_000) }),
            ...rarely({
              protocols: pick(['sticky'], ['sticky', 'range']).map(name => ({ name, metadata: 'AA==' })),
            }),
            ...rarely({ reads: [{ stream: pick(1, 2), partitions: 6 }] }),
          })
        else if (draw < 0.8) both('SYNC', { member, generation, assignments: [] })
        else if (draw < 0.83) both('LEAVE', { members: [{ member, instance: null }] })
        else {
          const ms = pick(100, 600, 1_500, 5_000)
          for (const shard of shards) wait(shard, ms)
        }
        both('JOINED', { member })
        both('ASSIGNMENT', { member, generation })
        const [full, short] = shards.map(shard => shard.call('GROUP.DESCRIBE', 'g'))
        assert.equal(short, full, `seed ${seed}, step ${step}`)
      }
    }
    assert.ok(joins.mock.calls.filter(({ result }) => result !== null).length > scale(25, 100))
  })
})
