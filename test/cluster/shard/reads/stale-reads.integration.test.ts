import assert from 'node:assert/strict'
import { it } from 'node:test'
import { commands } from '../../../../src/core/commands/table.ts'
import { plain } from '../../../core/commands/shard.ts'
import { leader, op } from '../leader.ts'

it('a stale read is served at once if it is short, and by a thread otherwise', async () => {
  const { host, replica, send, outcomeOf } = await leader(each =>
    Object.assign(each, { journalSegments: 64 }),
  )
  const members = Array.from({ length: 42_000 }, (_, i) => `m${i}`)
  for (let at = 0; at < members.length; at += 3_000)
    await outcomeOf(send([op('SADD', 'k', ...members.slice(at, at + 3_000))]))
  const argsOf = (...words: string[]) => op('', 'k', ...words).args
  assert.notEqual(replica().readStale(commands.get('SRANDMEMBER')!, argsOf('5')), null)
  for (const [name, ...words] of [['SRANDMEMBER', `${members.length}`], ['SMEMBERS']]) {
    const read = { command: commands.get(name!)!, args: argsOf(...words), deadline: Number.POSITIVE_INFINITY }
    assert.equal(replica().readStale(read.command, read.args), null)
    const reading = replica().readStaleInThread(read)
    // This happens to a follower whenever another read meets a lock.
    replica().reads.failWaiting()
    const { reply } = await host.waitFor(reading)
    assert.deepEqual((plain(reply) as string[][]).map(([member]) => member).sort(), members.toSorted())
  }
})

it('KEYS lists a shard in one read, which moves to a thread if the shard is large', async () => {
  const { host, replica, send, outcomeOf } = await leader(each =>
    Object.assign(each, { journalSegments: 64 }),
  )
  const names = Array.from({ length: 42_000 }, (_, i) => `{k}${i}`)
  for (let at = 0; at < names.length; at += 3_000)
    await outcomeOf(send([op('MSET', ...names.slice(at, at + 3_000).flatMap(name => [name, 'v']))]))
  const readOf = (pattern: string) => ({
    command: commands.get('KEYS')!,
    args: op('', pattern).args,
    deadline: Number.POSITIVE_INFINITY,
  })
  const [few, all] = [readOf('{k}111*'), readOf('*')]
  assert.equal((plain(replica().readStale(few.command, few.args)!.reply) as unknown[]).length, 111)
  assert.equal(replica().readStale(all.command, all.args), null)
  // With fewer shards, each has more of the same keys.
  const listed = (pattern: string) => {
    const result = replica().readStale(all.command, readOf(pattern).args)
    return result && (plain(result.reply) as unknown[]).length
  }
  assert.equal(listed('{k}11*'), null)
  host.shardCount = 8
  assert.deepEqual([listed('{k}11*'), listed('{k}1*')], [1_111, null])
  const { reply } = await host.waitFor(replica().readStaleInThread(all))
  assert.deepEqual(
    (plain(reply) as string[][]).map(([name]) => name),
    names.toSorted(),
  )
})
