import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { shardOfSlot, slotOf } from '../../../src/base/api/slot.ts'
import { hasCode } from '../../../src/base/errors.ts'
import { fromLatin1, toLatin1 } from '../../../src/base/lib/bytes.ts'
import { Prng } from '../../../src/base/lib/prng.ts'
import type { Plan, Reply } from '../../../src/core/commands/command.ts'
import { planList } from '../../../src/core/commands/keys/list-plan.ts'
import type { KeyFilter } from '../../../src/core/commands/server/filtered-scan.ts'
import { readElementCursor } from '../../../src/core/commands/shared/cursor.ts'
import { threadCursors } from '../../../src/core/commands/shared/numeric-cursors.ts'
import { parseCall } from '../../../src/core/commands/table.ts'
import { rejection, Shard } from './shard.ts'

/** Shards that each hold their own keys. Plans are executed as the router does. */
class Shards {
  readonly all: Shard[]
  filter: KeyFilter | undefined
  readonly cost = { requests: 0, rows: 0, bytes: 0 }
  private readonly random = new Prng(3)

  constructor(count: number, names: readonly string[] = [], value = 'v') {
    this.all = Array.from({ length: count }, () => new Shard())
    const parts = this.all.map((): string[] => [])
    for (const name of names) parts[this.all.indexOf(this.of(name))]!.push(name, value)
    for (const [i, part] of parts.entries())
      if (part.length > 0) this.all[i]!.call('MSET', ...part.map(fromLatin1))
  }

  of(key: string): Shard {
    return this.all[shardOfSlot(slotOf(fromLatin1(key)), this.all.length)]!
  }

  page(...words: (string | number)[]) {
    const { args } = parseCall('KEY.LIST', words.map(String).map(fromLatin1))
    let step: Plan | Reply = planList(args, this.all.length, this.random, this.filter)
    while ('request' in step)
      step = step.next(
        step.request.map(({ shard, args }) => {
          const result = this.all[shard]!.read('KEY.LIST', [...args], null)
          assert.ok(result.kind === 'reply' && result.reply.kind === 'list')
          this.cost.requests++
          this.cost.rows += result.reply.items.length
          for (const { value } of result.reply.items) this.cost.bytes += value!.length
          return result.reply
        }),
      )
    assert.ok(step.kind === 'list')
    const { items } = step
    return { items, names: items.map(({ key }) => toLatin1(key!)), cursor: toLatin1(step.cursor!) }
  }

  pages(...words: (string | number)[]) {
    const pages = [this.page(...words)]
    while (pages.at(-1)!.cursor !== '0') pages.push(this.page(...words, 'CURSOR', pages.at(-1)!.cursor))
    return pages
  }

  names(...words: (string | number)[]): string[] {
    return this.pages(...words).flatMap(({ names }) => names)
  }
}

const numbered = (prefix: string, length: number) =>
  Array.from({ length }, (_, i) => `${prefix}${100_000 + i}`)

describe('KEY.LIST', () => {
  it('returns what a sorted array does, for any range, direction, limit and filter', () => {
    const random = new Prng(1)
    const name = (length: number) => Array.from({ length }, () => '\0a{}\xff'[random.below(5)]).join('')
    const names = [...new Set(Array.from({ length: 300 }, () => name(1 + random.below(5))))].sort()
    const clusters = [1, 4, 16].map(count => new Shards(count, names))
    for (let round = 0; round < 200; round++) {
      const shards = clusters[round % clusters.length]!
      const [prefix, from, to] = [name(random.below(4)), name(random.below(2)), name(random.below(4))]
      const prefixes = [name(1), name(2), name(2)]
      const isVisible = (key: string) => prefixes.some(each => key.startsWith(each)) && !key.endsWith('a')
      const isFiltered = random.below(3) === 0
      shards.filter = isFiltered
        ? { id: '', prefixes, isVisible: key => isVisible(toLatin1(key)) }
        : undefined
      const expected = names.filter(
        key =>
          key.startsWith(prefix) && key >= from && (to === '' || key < to) && (!isFiltered || isVisible(key)),
      )
      const words = [
        'PREFIX',
        prefix,
        'FROM',
        from,
        ...(to === '' ? [] : ['TO', to]),
        'LIMIT',
        3 + random.below(40),
      ]
      assert.deepEqual(shards.names(...words), expected)
      assert.deepEqual(shards.names(...words, 'REV'), expected.toReversed())
    }
  })

  it('describes each key, and leaves out the expired ones', () => {
    const shards = new Shards(1)
    const [shard] = shards.all as [Shard]
    shard.call('SET', 'a', '', 'PX', '50')
    shard.call('HSET', 'b', 'field', 'x'.repeat(100))
    shard.call('SET', 'c', 'gone', 'PX', '5')
    const expiresAtMs = shard.nowMs + 50
    shard.nowMs += 10
    shard.call('SET', 'd', 'last')
    const shown = (...words: string[]) =>
      shards.page(...words).items.map(({ value, facts }) => [value && toLatin1(value), facts])
    const expected = [
      ['', { type: 'string', revision: 1, expiresAtMs }],
      [undefined, { type: 'hash', revision: 2, expiresAtMs: null }],
      ['last', { type: 'string', revision: 4, expiresAtMs: null }],
    ]
    assert.deepEqual(shown(), expected)
    assert.deepEqual(shown('NOVALUES', 'REV'), expected.map(([, facts]) => [undefined, facts]).reverse())
  })

  it('continues under another shard count', () => {
    const names = numbered('k', 50)
    const first = new Shards(2, names).page('LIMIT', 20)
    assert.deepEqual([...first.names, ...new Shards(4, names).page('CURSOR', first.cursor).names], names)
  })

  it('reads little more than a page, also if one shard has all of it', () => {
    const shards = new Shards(8, [...numbered('k', 2_000), ...numbered('{tag}', 500)])
    assert.equal(shards.pages('PREFIX', 'k').length, 20)
    assert.ok(shards.cost.requests < 20 * 9 && shards.cost.rows < 2 * 2_000, JSON.stringify(shards.cost))
    shards.cost.requests = 0
    assert.equal(shards.page('PREFIX', '{tag}').names.length, 100)
    assert.equal(shards.cost.requests, 1)
    assert.equal(shards.page('PREFIX', '{').names.length, 100)
    assert.equal(shards.cost.requests, 1 + 8 + 1)
  })

  it('bounds the bytes of a page and of what it reads, but always returns a key', () => {
    const names = numbered('k', 40)
    const shards = new Shards(16, names, 'x'.repeat(20_000))
    assert.deepEqual(shards.page('BYTES', 10).names, [names[0]])
    assert.ok(shards.cost.bytes < 21_000)
    const pages = shards.pages('BYTES', 70_000)
    assert.deepEqual(new Set(pages.slice(0, -1).map(page => page.names.length)), new Set([3]))
    assert.deepEqual(
      pages.flatMap(page => page.names),
      names,
    )
    assert.deepEqual(shards.names('BYTES', 70_000, 'REV'), names.toReversed())
  })

  it('passes over flushed keys in bounded steps', () => {
    const shards = new Shards(1, numbered('k', 2_500))
    shards.all[0]!.call('FLUSHDB')
    shards.all[0]!.call('MSET', 'a', '1', 'z', '2')
    assert.deepEqual([shards.page().names, shards.cost.requests], [['a', 'z'], 3])
    assert.deepEqual(shards.page('REV').names, ['z', 'a'])
  })

  it('names no hidden key in a cursor, and does not show whether one follows', () => {
    const shards = new Shards(1, ['a', ...numbered('secret', 27_000), 'z', 'zsecret'])
    shards.filter = { id: 'ada', isVisible: key => key.length === 1 }
    const pages = shards.pages('LIMIT', 2)
    assert.deepEqual(
      pages.map(({ names }) => names),
      [['a'], ['z']],
    )
    const [position, bookmark] = pages[0]!.cursor.split('~')
    assert.deepEqual([toLatin1(readElementCursor(fromLatin1(position!))!), bookmark!.length], ['a', 24])
    const last = (to: string) => shards.page('FROM', 'z', 'TO', to, 'LIMIT', 1).cursor
    assert.equal(last('za'), last('zz'))
    shards.filter = { ...shards.filter, prefixes: ['z', 'a'] }
    threadCursors.reset()
    shards.cost.rows = 0
    assert.deepEqual([shards.page('CURSOR', pages[0]!.cursor).names, shards.cost.rows], [['z'], 2])
  })

  it('returns a page or a typed error for any words', () => {
    const random = new Prng(2)
    const shards = new Shards(2, numbered('k', 5))
    const words =
      `PREFIX FROM TO LIMIT BYTES CURSOR REV NOVALUES 0 1 -1 99999999999999999999 k \xff . .aw .a ~ .aw~${'0'.repeat(24)} `.split(
        ' ',
      )
    for (let round = 0; round < 1_000; round++)
      try {
        shards.page(...Array.from({ length: random.below(5) }, () => words[random.below(words.length)]!))
      } catch (error) {
        assert.ok(hasCode(error, 'SYNTAX', 'NOT_INTEGER', 'INVALID_ARGUMENT'), String(error))
      }
  })

  it('rejects malformed options', () => {
    const shards = new Shards(1)
    for (const words of ['PREFIX', 'user:', 'LIMIT 0', 'PREFIX a PREFIX b', 'BYTES -1'])
      assert.throws(() => shards.page(...words.split(' ')), rejection('SYNTAX'), words)
    assert.throws(() => shards.page('CURSOR', '3.YQ'), rejection('INVALID_ARGUMENT'))
    assert.throws(() => shards.page('TO', 'x'.repeat(2_000)), rejection('TOO_LARGE'))
  })
})
