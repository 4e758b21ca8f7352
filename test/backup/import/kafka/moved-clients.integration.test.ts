/** Clients move to the destination, or stay at the source, while `import kafka://` runs. */
import '../../../support/simulated-time.ts'
import assert from 'node:assert/strict'
import { it } from 'node:test'
import { setTimeout as pause } from 'node:timers/promises'
import { eventually } from '../../../support/cluster-harness.ts'
import { RawMember } from '../../../wire/kafka/groups/raw-member.ts'
import { batchOf } from '../../../wire/kafka/records/batches.ts'
import { deadlineMs, start } from '../cluster/pair.ts'
import { pairOf, type Side, sideOf } from './pair.ts'

const valuesAt = async (side: Side, name: string) =>
  (await side.fetch(name)).records.map(({ value }) => value)

async function joined({ kafka }: Side, group: string, topic: string) {
  const member = new RawMember(kafka, group, [topic])
  await member.join()
  await member.sync()
  return member
}

it('--vanished delete deletes only the copies that no client has used, also after a restart', async t => {
  const { source, target, run, exits, names } = await pairOf(t)
  const uses = ['produced', 'committed', 'joined', 'unused']
  const all = ['now', 'later'].flatMap(when => uses.map(use => `${use}-${when}`))
  for (const name of [...all, 'recreated']) {
    await source.create(name)
    await source.send(name, batchOf(['old']))
    await source.commit(`of-${name}`, name, 0)
  }
  const following = run('--follow', '--vanished', 'delete')
  await following.prints(/^following/m)
  for (const when of ['now', 'later']) {
    await target.send(`produced-${when}`, batchOf(['new']))
    await target.commit(`of-committed-${when}`, `committed-${when}`, 1)
    await joined(target, `of-joined-${when}`, `joined-${when}`)
  }
  for (const use of uses) await source.client.streams.delete(`${use}-now`)
  assert.match(
    await exits(0, '--finish'),
    /the deletion of produced-now, because produced-now\/0 has records/,
  )

  for (const use of uses) await source.client.streams.delete(`${use}-later`)
  await target.send('recreated', batchOf(['new']))
  await source.client.streams.delete('recreated')
  await source.create('recreated')
  const output = await exits(1, '--overwrite', '--vanished', 'delete')
  assert.match(
    output,
    /^not imported: stream recreated: .*the source has recreated it, but recreated\/0 has/m,
  )
  assert.match(await exits(1, '--overwrite'), /^not imported: stream recreated: .*a client has used/m)
  assert.deepEqual(await names(), [...all.filter(name => !name.startsWith('unused')), 'recreated'].sort())
  for (const name of ['produced-now', 'produced-later', 'recreated'])
    assert.deepEqual(await valuesAt(target, name), ['old', 'new'])
})

it('an import resumes after producers have moved, and keeps their records if the source skips past them', async t => {
  const { source, target, exits } = await pairOf(t)
  await source.create('orders')
  await source.send('orders', batchOf(['old']))
  await exits(0)
  await target.send('orders', batchOf(['new']))
  await exits(0, '--overwrite')
  assert.match(await exits(1, '--compare'), /has offsets 0 to 2 instead of 0 to 1\ncompared 1 record/)
  for (const before of [2, 3]) {
    await source.send('orders', batchOf(['forgotten']))
    await source.client.streams.truncate('orders', { partition: 0, before })
    assert.match(await exits(1, '--overwrite'), /the source lacks the records from 1 on/)
    assert.deepEqual(await valuesAt(target, 'orders'), ['old', 'new'])
  }
})

it('--overwrite keeps a stream that clients have written if its topic appears after the start', async t => {
  const { source, target, run, exits } = await pairOf(t)
  await run('--follow', '--overwrite').prints(/^following/m)
  await target.create('orders')
  await target.send('orders', batchOf(['new']))
  await source.create('orders')
  assert.match(await exits(1, '--finish'), /^not imported: stream orders: .*a client has used/m)
  assert.deepEqual(await valuesAt(target, 'orders'), ['new'])
})

it('an import follows the offsets of a group until its consumers commit here, and fails if both sides do', async t => {
  const { source, target, run, exits } = await pairOf(t)
  await source.create('orders')
  await source.send('orders', batchOf(['a', 'b', 'c', 'd']))
  const groups = ['ahead', 'rewound', 'staying', 'expired']
  for (const group of groups) await source.commit(group, 'orders', 2)
  const offsets = () =>
    Promise.all(groups.map(group => new RawMember(target.kafka, group, ['orders']).offsets([0])))
  await run('--follow').prints(/^following/m)
  await target.commit('ahead', 'orders', 4)
  await target.commit('rewound', 'orders', 0)
  await target.commit('expired', 'orders', 3)
  await source.commit('staying', 'orders', 1)
  await source.client.run('GROUP.DELETE', 'expired')
  const expected = [4, 0, 1, 3].map(offset => `orders/0=${offset}`)
  await eventually('the reset', deadlineMs, async () => (await offsets())[2] === expected[2])
  assert.match(
    await exits(0, '--finish'),
    /the offsets of the group "ahead", which has committed its own here/,
  )
  await exits(0, '--overwrite')
  assert.deepEqual(await offsets(), expected)

  await source.commit('ahead', 'orders', 3)
  const member = await joined(target, 'staying', 'orders')
  await source.commit('staying', 'orders', 2)
  const output = await exits(1, '--overwrite')
  assert.match(
    output,
    /^not imported: group "ahead": it has committed 4 in orders\/0 here, and 3 at the source/m,
  )
  assert.match(output, /^not imported: group "staying": it has members here/m)
  assert.equal(await member.heartbeat(), 'NONE')
  for (const group of ['ahead', 'staying']) await source.client.run('GROUP.DELETE', group)
  await exits(0, '--overwrite', '--vanished', 'delete')
  assert.deepEqual(await offsets(), expected)
})

it('an import keeps the offsets that its source has lost, unless --vanished delete is given', async t => {
  const { source, target, run, exits } = await pairOf(t)
  await source.create('orders')
  await source.send('orders', batchOf(['a', 'b', 'c']))
  const offsetOf = (group: string) => new RawMember(target.kafka, group, ['orders']).offsets([0])
  for (const group of ['lost', 'returning']) await source.commit(group, 'orders', 2)
  await run('--follow').prints(/^following/m)
  for (const group of ['lost', 'returning']) await source.client.run('GROUP.DELETE', group)
  assert.match(await exits(0, '--finish'), /the deletion of offsets of the group "lost"/)
  assert.deepEqual([await offsetOf('lost'), await offsetOf('returning')], ['orders/0=2', 'orders/0=2'])
  await source.commit('returning', 'orders', 3)
  await exits(0, '--overwrite', '--vanished', 'delete')
  assert.deepEqual([await offsetOf('lost'), await offsetOf('returning')], ['orders/0=-1', 'orders/0=3'])
})

it('a drain fails while a group has members at the source that read a selected topic', async t => {
  const { source, target, exits } = await pairOf(t)
  for (const name of ['orders', 'other']) await source.create(name)
  await source.commit('elsewhere', 'orders', 0)
  await joined(source, 'elsewhere', 'other')
  const member = await joined(source, 'forgotten', 'orders')
  const selection = ['--stream', 'orders']
  await exits(0, ...selection, '--dry-run')
  const failure = /^not imported: the later commits of the group "(\w+)": it still has members/gm
  const named = (output: string) => Array.from(output.matchAll(failure), ([, group]) => group)
  assert.deepEqual(named(await exits(1, ...selection)), ['forgotten'])
  const native = ['import', `roundhouse://${source.address}`, ...selection, '--overwrite']
  const { exit, err } = await start(t, { ROUNDHOUSE_NODE: (await sideOf(t)).address }, ...native).ended
  assert.deepEqual([exit, named(err)], [1, ['forgotten']])
  await member.leave()
  await exits(0, ...selection, '--overwrite')
  assert.equal(await new RawMember(target.kafka, 'elsewhere', ['orders']).offsets([0]), 'orders/0=0')
})

it('a dry run and an import name a group that already reads an empty stream of the same name', async t => {
  const { source, target, exits } = await pairOf(t)
  for (const side of [source, target]) await side.create('orders')
  await target.commit('early', 'orders', 0)
  for (const flags of [['--dry-run'], []])
    assert.match(await exits(1, ...flags), /the destination has the group early/)
})

it('a drain fails while a partition or an offset still changes at the source', async t => {
  const { source, run } = await pairOf(t)
  await source.create('orders')
  for (const [item, change] of [
    ['partition orders/0', () => source.send('orders', batchOf(['a']))],
    ['group "g"', (i: number) => source.commit('g', 'orders', i)],
  ] as const) {
    let result: Awaited<ReturnType<typeof run>['ended']> | undefined
    void run('--overwrite').ended.then(ended => (result = ended))
    for (let i = 0; result === undefined; await pause(20)) await change(i++)
    assert.match(`${result.exit} ${result.err}`, new RegExp(`^1 .*still changing, such as ${item}`, 's'))
  }
})

it('a copy that sees no write waits for a producer whose last records show its pace', async t => {
  const { source, run, names } = await pairOf(t)
  await source.create('orders')
  const records = [20_000, 0].map(ageMs => ({ value: 'a', timestampMs: Date.now() - ageMs }))
  await source.send('orders', batchOf(records))
  const { ended } = run()
  await eventually('the copy exists', deadlineMs, async () => (await names()).includes('orders'))
  // This is longer than a drain watches a source without a pace.
  await pause(3_000)
  await source.send('orders', batchOf(['late']))
  const { exit, err } = await ended
  assert.match(`${exit} ${err}`, /^1 .*still changing, such as partition orders\/0/s)
})

it('a position in time finds the same record in an imported topic as in Kafka', async t => {
  const { source, target, exits } = await pairOf(t)
  const records = [1_000, 3_000, 2_000, 4_000].map(timestampMs => ({ value: 'a', timestampMs }))
  await source.create('orders')
  await source.send('orders', batchOf(records))
  await exits(0)
  const offsetAt = async ({ address }: Side, timeMs: number) => {
    const args = ['consume', 'orders', '--from', new Date(timeMs).toISOString(), '-o', 'json']
    const { out } = await start(t, { ROUNDHOUSE_NODE: address }, ...args).ended
    return out === '' ? null : JSON.parse(out.split('\n')[0]!).offset
  }
  const found = await Promise.all([1_000, 1_500, 3_001, 4_001].map(timeMs => offsetAt(target, timeMs)))
  assert.deepEqual(found, [0, 1, 3, null])
  // Any other stream is searched by the times of its appends.
  assert.equal(await offsetAt(source, 4_001), 0)
})
