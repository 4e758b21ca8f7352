import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { type RedisFeatures, RedisReader } from '../../../src/backup/redis-import/reader.ts'
import { type RedisReply, RefusedReply } from '../../../src/backup/redis-import/replies.ts'
import type { KeyPart } from '../../../src/backup/restore/key-writer.ts'

const wrongType = new RefusedReply('WRONGTYPE Operation against a key holding the wrong kind of value')
const bytes = (...texts: string[]) => texts.map(text => Buffer.from(text))

/** What a reader makes of these answers: each command has its own, one after another, and the last for good. */
async function read(
  answers: Readonly<Record<string, readonly RedisReply[]>>,
  features: Partial<RedisFeatures> = {},
) {
  const left = new Map(Object.entries(answers).map(([command, replies]) => [command, [...replies]]))
  const answer = (command: string): RedisReply => {
    const replies = left.get(command) ?? assert.fail(command)
    return replies.length > 1 ? replies.shift()! : replies[0]!
  }
  const source = {
    ask: async (commands: readonly (readonly (Buffer | string)[])[]) =>
      commands.map(([name]) => answer(String(name))),
    refusal: ({ text }: RefusedReply) => new Error(text),
  }
  const parts: KeyPart[] = []
  const events: string[] = []
  const sink = {
    hasAll: async () => false,
    add: async (part: KeyPart) => void parts.push(part),
    abandon: async () => void events.push('abandoned'),
    leaveOut: (key: Buffer, why: string) => void events.push(`${key} ${why}`),
  }
  const all = { hasExpiryTimes: true, hasFieldExpiries: false, ...features }
  await new RedisReader(source, all, sink).read(bytes('k'))
  const texts = parts.map(({ elements }) => elements.map(each => Buffer.from(each).toString()))
  return { parts, texts, events }
}

describe('a key of a Redis', () => {
  it('has its fields’ own expiries, and no field that has gone meanwhile', async () => {
    const { texts } = await read(
      {
        ...{ TYPE: ['hash'], HLEN: [3], HGETALL: [bytes('a', '1', 'b', '2', 'c', '3')] },
        ...{ PEXPIRETIME: [-1], HPEXPIRETIME: [[-1, 4_000_000_000_123, -2]] },
      },
      { hasFieldExpiries: true },
    )
    assert.deepEqual(texts, [['a', '1', '', 'b', '2', '4000000000123']])
  })

  it('expires at a time by this machine’s clock where the server knows only how long it lives', async () => {
    const earliestMs = Date.now() + 5_000
    const answers = { TYPE: ['string'], STRLEN: [1], GET: bytes('v'), PTTL: [5_000] }
    const [part] = (await read(answers, { hasExpiryTimes: false })).parts
    assert.ok(part!.expiresAtMs! >= earliestMs && part!.expiresAtMs! <= Date.now() + 5_000)
  })

  it('is read again when it has become another type, and left out when it has gone', async () => {
    const changed = await read({
      ...{ TYPE: ['string', 'set'], STRLEN: [1], GET: [wrongType], PEXPIRETIME: [-1] },
      ...{ SCARD: [1], SMEMBERS: [bytes('m')] },
    })
    assert.deepEqual([changed.texts, changed.events], [[['m']], []])
    const restless = await read({ TYPE: ['string'], STRLEN: [wrongType] })
    assert.deepEqual(restless.events, ['k that changed their type all the while'])
    const gone = await read({ TYPE: ['string'], STRLEN: [0], GET: [null], PEXPIRETIME: [-2] })
    assert.deepEqual([gone.parts, gone.events], [[], []])
  })

  it('that is long is abandoned where it ends in the middle', async () => {
    const page = Array.from({ length: 100 }, (_, i) => Buffer.alloc(10_000, i))
    const answers = { TYPE: ['list', 'none'], LLEN: [5_000], LRANGE: [page, page.slice(0, 60), wrongType] }
    const { parts, events } = await read({ ...answers, PEXPIRETIME: [-1] })
    assert.deepEqual(events, ['abandoned'])
    assert.deepEqual(
      [parts.length > 1, parts[0]!.isFirst, parts.some(({ isLast }) => isLast)],
      [true, true, false],
    )
  })
})
