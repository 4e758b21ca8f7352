import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { type RedisFeatures, RedisReader } from '../../../../src/backup/import/redis/reader.ts'
import { ErrorReply, type RedisReply } from '../../../../src/backup/import/redis/replies.ts'
import type { KeyPart } from '../../../../src/backup/restore/key-writer.ts'

const wrongType = new ErrorReply('WRONGTYPE Operation against a key holding the wrong kind of value')
const bytes = (...texts: string[]) => texts.map(text => Buffer.from(text))

/** Runs a reader against scripted replies. Each command gets its replies in order, and the last one repeats. */
async function read(
  responses: Readonly<Record<string, readonly RedisReply[]>>,
  features: Partial<RedisFeatures> = {},
  live: (command: readonly string[]) => RedisReply | undefined = () => undefined,
) {
  const left = new Map(Object.entries(responses).map(([command, replies]) => [command, [...replies]]))
  const respond = (command: string): RedisReply => {
    const replies = left.get(command) ?? assert.fail(command)
    return replies.length > 1 ? replies.shift()! : replies[0]!
  }
  const source = {
    send: async (commands: readonly (readonly (Buffer | string)[])[]) =>
      commands.map(command => live(command.map(String)) ?? respond(String(command[0]))),
    rejection: ({ text }: ErrorReply) => new Error(text),
  }
  const parts: KeyPart[] = []
  const events: string[] = []
  const sink = {
    add: async (part: KeyPart) => void parts.push(part),
    abandon: async () => void events.push('abandoned'),
    leaveOut: (key: Buffer, reason: string) => void events.push(`${key} ${reason}`),
  }
  const all = { hasExpiryTimes: true, hasFieldExpiries: false, ...features }
  await new RedisReader(source, all, sink).read(bytes('k'))
  const texts = parts.map(({ elements }) => elements.map(each => Buffer.from(each).toString()))
  return { parts, texts, events }
}

describe('a Redis key', () => {
  it('keeps per-field expiry times, and omits fields deleted during the read', async () => {
    const { texts } = await read(
      {
        TYPE: ['hash'],
        HLEN: [3],
        HGETALL: [bytes('a', '1', 'b', '2', 'c', '3')],
        PEXPIRETIME: [-1],
        HPEXPIRETIME: [[-1, 4_000_000_000_123, -2]],
      },
      { hasFieldExpiries: true },
    )
    assert.deepEqual(texts, [['a', '1', '', 'b', '2', '4000000000123']])
  })

  it('expires by the local clock if the server reports only a TTL', async () => {
    const earliestMs = Date.now() + 5_000
    const responses = { TYPE: ['string'], STRLEN: [1], GET: bytes('v'), PTTL: [5_000] }
    const [part] = (await read(responses, { hasExpiryTimes: false })).parts
    assert.ok(part!.expiresAtMs! >= earliestMs && part!.expiresAtMs! <= Date.now() + 5_000)
  })

  it('is read again if its type changed, and skipped if it was deleted', async () => {
    const changed = await read({
      TYPE: ['string', 'set'],
      STRLEN: [1],
      GET: [wrongType],
      PEXPIRETIME: [-1],
      SCARD: [1],
      SMEMBERS: [bytes('m')],
    })
    assert.deepEqual([changed.texts, changed.events], [[['m']], []])
    const restless = await read({ TYPE: ['string'], STRLEN: [wrongType] })
    assert.deepEqual(restless.events, ['k whose type kept changing'])
    const gone = await read({ TYPE: ['string'], STRLEN: [0], GET: [null], PEXPIRETIME: [-2] })
    assert.deepEqual([gone.parts, gone.events], [[], []])
  })

  it('is read in smaller pages if it does not fit into one reply', async () => {
    const tooLarge = new ErrorReply('ERR reply too large')
    const page = [Buffer.from('0'), bytes('a', '1')]
    const hash = await read({
      TYPE: ['hash'],
      HLEN: [1],
      HGETALL: [tooLarge],
      HSCAN: [page],
      PEXPIRETIME: [-1],
    })
    assert.deepEqual([hash.texts, hash.events], [[['a', '1', '']], []])
    const list = { TYPE: ['list'], LLEN: [2], LINDEX: bytes('a'), PEXPIRETIME: [-1] }
    assert.deepEqual((await read({ ...list, LRANGE: [tooLarge, tooLarge, bytes('a', 'b')] })).texts, [
      ['a', 'b'],
    ])
    // It must never seem to be gone, which would delete its copy.
    await assert.rejects(read({ ...list, LRANGE: [tooLarge] }), /too large/)
    const repeating = bytes(...'a'.repeat(100))
    await assert.rejects(read({ ...list, LRANGE: [tooLarge, repeating, tooLarge] }), /too large/)
  })

  it('is abandoned if it is large and disappears during the read', async () => {
    const page = Array.from({ length: 100 }, (_, i) => Buffer.alloc(10_000, i))
    const responses = { TYPE: ['list', 'none'], LLEN: [5_000], LRANGE: [page, wrongType], LINDEX: [page[0]!] }
    const { parts, events } = await read({ ...responses, PEXPIRETIME: [-1] })
    assert.deepEqual(events, ['abandoned'])
    assert.deepEqual(
      [parts.length > 0, parts[0]!.isFirst, parts.some(({ isLast }) => isLast)],
      [true, true, false],
    )
  })
})

describe('a long list', () => {
  /** Calls `change` after each LRANGE. `extra` inflates the reported length. */
  async function readList(list: string[], change: (list: string[]) => void, extra = 0) {
    const { parts, texts, events } = await read({ TYPE: ['list'], PEXPIRETIME: [-1] }, {}, command => {
      const [name, , from, to] = command
      if (name === 'LLEN') return list.length + extra
      if (name === 'LINDEX') return Buffer.from(list[0]!)
      if (name !== 'LRANGE') return undefined
      const page = bytes(...list.slice(Number(from), to === '-1' ? undefined : Number(to) + 1))
      change(list)
      return page
    })
    const isComplete = parts.at(-1)?.isLast === true
    return {
      elements: isComplete ? texts.slice(parts.findLastIndex(part => part.isFirst)).flat() : null,
      events,
    }
  }
  const numbers = (divisor = 1) => Array.from({ length: 3_000 }, (_, i) => String(Math.floor(i / divisor)))

  it('is read in pages while it only grows at the tail', async () => {
    const { elements, events } = await readList(numbers(), list => list.push('new'))
    assert.deepEqual([elements?.slice(0, 3_000), events], [numbers(), []])
  })

  for (const [name, divisor, change] of [
    ['popped', 1, (list: string[]) => list.shift()],
    ['pushed at the head', 1, (list: string[]) => list.unshift(`new${list.length}`)],
    ['changed in the middle', 1, (list: string[]) => list.splice(5, 1) && list.push('new')],
    ['rotated, with repeated values', 700, (list: string[]) => list.push(list.shift()!)],
  ] as const)
    it(`is copied as of one moment while it is ${name}`, async () => {
      const states: string[] = []
      const { elements } = await readList(numbers(divisor), list => {
        states.push(list.join())
        change(list)
      })
      assert.ok(states.includes(elements!.join()))
    })

  it('is reported if it shifts and is too long for a single read', async () => {
    const { elements, events } = await readList(numbers(), list => list.shift(), 5_000_000)
    assert.equal(elements, null)
    assert.match(events.join(), /k with a very long list that changed/)
  })
})
