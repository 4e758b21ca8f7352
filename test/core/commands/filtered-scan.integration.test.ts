import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { shardingOf } from '../../../src/base/api/slot.ts'
import { type Bytes, fromLatin1, toLatin1 } from '../../../src/base/lib/bytes.ts'
import { Prng } from '../../../src/base/lib/prng.ts'
import type { Plan, Reply } from '../../../src/core/commands/command.ts'
import { filteredScan } from '../../../src/core/commands/server/filtered-scan.ts'
import { parseKeyScan } from '../../../src/core/commands/server/scan.ts'
import { readKeyCursor, writeKeyCursor } from '../../../src/core/commands/shared/cursor.ts'
import { threadCursors } from '../../../src/core/commands/shared/numeric-cursors.ts'

/** The sorted names of each shard. */
type Shards = readonly (readonly string[])[]

const random = new Prng(1)
const isVisible = (name: string) => !name.includes('secret')
const secrets = (prefix: string, length: number) =>
  Array.from({ length }, (_, i) => `${prefix}secret${1_000_000 + i}`)

function pageOfShard(names: readonly string[], args: readonly Bytes[]): Reply {
  const { shard, after } = readKeyCursor(args[0]!)
  const last = after && toLatin1(after)
  const rest = last === null ? names : names.filter(name => name > last)
  const keys = rest.slice(0, parseKeyScan(args).count).map(fromLatin1)
  const next = keys.length < rest.length ? { shard, after: keys.at(-1)! } : { shard: shard + 1, after: null }
  return { kind: 'list', items: keys.map(key => ({ key })), cursor: writeKeyCursor(next) }
}

function call(shards: Shards, cursor: string, count: number, id = 'ada') {
  const filter = { id, isVisible: (key: Bytes) => isVisible(toLatin1(key)) }
  let step: Plan | Reply = filteredScan(
    [cursor, 'COUNT', String(count)].map(fromLatin1),
    shardingOf({ shardCount: shards.length }),
    random,
    filter,
  )
  while ('request' in step)
    step = step.next(step.request.map(part => pageOfShard(shards[part.shard]!, part.args)))
  assert.ok(step.kind === 'list')
  const { after } = readKeyCursor(step.cursor!)
  assert.ok(after === null || isVisible(toLatin1(after)))
  return { keys: step.items.map(({ key }) => toLatin1(key!)), cursor: toLatin1(step.cursor!) }
}

function pages(shards: Shards, count: number, from = '0') {
  const all = [call(shards, from, count)]
  while (all.at(-1)!.cursor !== '0') all.push(call(shards, all.at(-1)!.cursor, count))
  return all
}

const keysIn = (all: ReturnType<typeof pages>) => all.flatMap(({ keys }) => keys)

describe('a filtered scan', () => {
  it('has the same pages and cursors as if the other keys did not exist, from any position', () => {
    for (let round = 0; round < 200; round++) {
      const name = (i: number) => `${random.below(100)}${random.below(4) === 0 ? 'app' : 'secret'}${i}`
      const shards = Array.from({ length: 1 + random.below(4) }, () =>
        Array.from({ length: random.below(20) }, (_, i) => name(i)).sort(),
      )
      const visible = shards.map(names => names.filter(isVisible))
      const count = 1 + random.below(8)
      assert.deepEqual(keysIn(pages(shards, count)), visible.flat())
      const from = toLatin1(writeKeyCursor({ shard: 0, after: fromLatin1(String(random.below(100))) }))
      assert.deepEqual(pages(shards, count, from), pages(visible, count, from))
    }
  })

  it('passes more shards than one call visits', () => {
    const shards = Array.from({ length: 1_024 }, (_, i) => [i % 500 === 0 ? `app${i}` : 'secret'])
    assert.deepEqual(keysIn(pages(shards, 10)), ['app0', 'app500', 'app1000'])
  })

  const run = secrets('m', 250_000)

  it('passes a long run of other keys in several calls, with one bookmark', () => {
    const all = pages([['a', ...run, 'z']], 10)
    assert.deepEqual(keysIn(all), ['a', 'z'])
    assert.ok(all.length > 2)
    assert.equal(new Set(all.slice(0, -1).map(({ cursor }) => cursor)).size, 1)
  })

  it('skips nothing for a new scan, for another caller, or on a node that does not know the bookmark', () => {
    const { cursor } = call([run], '0', 10)
    const grown = [['added', ...run]]
    assert.deepEqual(call(grown, '0', 1).keys, ['added'])
    assert.deepEqual(call(grown, cursor, 1, 'bob').keys, ['added'])
    threadCursors.reset()
    assert.deepEqual(call(grown, cursor, 1).keys, ['added'])
  })

  it('sets no bookmark beyond a key that it has not visited', () => {
    const low = '\0'.repeat(5)
    assert.deepEqual(call([[...secrets(low, 120_000), `${low}z`]], '0', 1).keys, [`${low}z`])
  })
})
