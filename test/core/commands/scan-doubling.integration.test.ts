import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { shardOfSlot, slotOf } from '../../../src/base/api/slot.ts'
import { type Bytes, fromLatin1, toLatin1 } from '../../../src/base/lib/bytes.ts'
import { Prng } from '../../../src/base/lib/prng.ts'
import type { Plan, Reply } from '../../../src/core/commands/command.ts'
import { filteredScan } from '../../../src/core/commands/server/filtered-scan.ts'
import { CursorCache, shardOfPage } from '../../../src/core/commands/shared/numeric-cursors.ts'
import { commands } from '../../../src/core/commands/table.ts'
import { Shard } from './shard.ts'

const names = Array.from({ length: 150 }, (_, i) => `name:${i}`).sort()
const random = new Prng(1)

/** The same keys and geo objects in 2, 4, 8 and 16 shards, by the number of doublings. */
const clusters = [2, 4, 8, 16].map(length => {
  const shards = Array.from({ length }, () => new Shard())
  for (const name of names) {
    const shard = shards[shardOfSlot(slotOf(fromLatin1(name)), length)]!
    shard.applyOperations([
      shard.operation('SET', name, '1'),
      shard.operation('GEO.SAVE', 'n', name, '1', '2'),
    ])
  }
  return shards
})

const after = (doublings: number) => ({ shardCount: 2 << doublings, shardEpoch: doublings })

function read(doublings: number, shard: number, name: string, args: readonly Bytes[]): Reply {
  const result = clusters[doublings]![shard]!.machine.read(commands.get(name)!, args, { wallNowMs: null })
  assert.ok(result.kind === 'reply')
  return result.reply
}

function follow(doublings: number, name: string, plan: Plan): { items: string[]; cursor: string } {
  let step: Plan | Reply = plan
  while ('request' in step)
    step = step.next(step.request.map(({ shard, args }) => read(doublings, shard, name, args)))
  assert.ok(step.kind === 'list')
  return { items: step.items.map(({ key }) => toLatin1(key!)), cursor: toLatin1(step.cursor!) }
}

function page(doublings: number, line: string) {
  const [name, ...args] = line.split(' ') as [string, ...string[]]
  const plan = commands.get(name)!.plan!(args.map(fromLatin1), after(doublings), random)
  return follow(doublings, name, plan)
}

type Pages = (doublings: number, cursor: string, count: number) => ReturnType<typeof page>

/** The shards double at random moments. */
function scanAll(pageAt: Pages): string[] {
  const found: string[] = []
  const count = 1 + random.below(30)
  for (let cursor = '0', doublings = random.below(2); ; ) {
    const { items, cursor: next } = pageAt(doublings, cursor, count)
    found.push(...items)
    if (next === '0') return found.sort()
    cursor = next
    if (random.below(150) < 3 * count) doublings = Math.min(3, doublings + 1 + random.below(2))
  }
}

describe('across doublings', () => {
  const isVisible = (key: Bytes) => key.at(-1)! % 3 === 0
  const scan = { command: 'SCAN', database: 0, key: null } as const
  const scans: Record<string, [Pages, expected?: string[]]> = {
    SCAN: [(doublings, cursor, count) => page(doublings, `SCAN ${cursor} COUNT ${count}`)],
    'SCAN with a pattern': [
      (doublings, cursor, count) => page(doublings, `SCAN ${cursor} MATCH *1 COUNT ${count}`),
      names.filter(name => name.endsWith('1')),
    ],
    'a filtered SCAN': [
      (doublings, cursor, count) => {
        const args = [cursor, 'COUNT', `${count}`].map(fromLatin1)
        return follow(doublings, 'SCAN', filteredScan(args, after(doublings), random, { id: '', isVisible }))
      },
      names.filter(name => isVisible(fromLatin1(name))),
    ],
    'GEO.WITHIN': [
      (doublings, cursor, count) => {
        const found = page(doublings, `GEO.WITHIN n BOX 0 0 3 3 LIMIT ${count} CURSOR ${cursor}`)
        assert.ok(found.items.length <= count)
        return found
      },
    ],
    'SCAN with numeric cursors that no cache has': [
      (doublings, cursor, count) => {
        let position = new CursorCache().resolve(scan, after(doublings), Number(cursor))
        if ('pages' in position) {
          const { pages } = position
          let next = pages.next()
          while (next.done !== true)
            next = pages.next(read(doublings, shardOfPage(next.value), 'SCAN', next.value))
          position = next.value
        }
        const found = page(doublings, `SCAN ${toLatin1(position)} COUNT ${10 + count}`)
        const issued = new CursorCache().issue(scan, after(doublings), fromLatin1(found.cursor))
        return { ...found, cursor: String(issued) }
      },
    ],
  }
  for (const [name, [pageAt, expected = names]] of Object.entries(scans))
    it(`${name} returns each name once`, () => {
      for (let run = 0; run < 20; run++) assert.deepEqual(scanAll(pageAt), expected)
    })

  it('a cursor is rejected if its shard has never existed', () => {
    for (const cursor of ['2.', '1:4.', '2:0.', '0:0.', '13:0.'])
      assert.throws(() => page(1, `SCAN ${cursor}`), { code: 'INVALID_ARGUMENT' }, cursor)
  })
})
