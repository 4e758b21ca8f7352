import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { replyJson } from '../../../src/base/api/json/reply.ts'
import { jsonText } from '../../../src/base/api/json/text.ts'
import { AtomicResponse, CommandResponse } from '../../../src/base/gen/clusterpb/cluster.ts'
import { ByteReader } from '../../../src/base/lib/byte-reader.ts'
import { ByteWriter } from '../../../src/base/lib/byte-writer.ts'
import type { Pausable } from '../../../src/base/lib/pausable.ts'
import { encodeMessage } from '../../../src/base/net/grpc/proto-io.ts'
import type { Reply } from '../../../src/core/commands/command.ts'
import { readReply, writeReply } from '../../../src/core/commands/machine/reply-codec.ts'
import type { RedisValue } from '../../../src/core/commands/redis/value.ts'
import { atomicReply } from '../../../src/core/commands/server/atomic.ts'
import { encodeAtomicResponse, encodeLongResponse } from '../../../src/wire/grpc/long-responses.ts'
import { atomicJson, commandJson } from '../../../src/wire/http/reply-json.ts'
import { encodeResponse, writeResponse } from '../../../src/wire/peer/call-codec.ts'
import { isLong } from '../../../src/wire/shared/long-replies.ts'

const count = 3_000
/** No increment may convert more items. */
const incrementItemsMax = 500
const many = <Item>(item: (i: number) => Item) => Array.from({ length: count }, (_, i) => item(i))
const bytes = (i: number) => Buffer.from(i % 7 === 0 ? [255, i] : [34, 65 + (i % 26)])
const bulk = (i: number): RedisValue => ({ kind: 'bulk', value: bytes(i) })
const scalars: RedisValue[] = [
  { kind: 'null' },
  { kind: 'integer', value: 2n ** 62n },
  { kind: 'error', text: 'ERR' },
]
const entries: RedisValue = {
  kind: 'array',
  items: many(i => ({ kind: 'map', items: [bulk(i), scalars[i % 3]!] })),
}

const replies: Readonly<Record<string, Reply>> = {
  'a list of pairs': { kind: 'list', items: many(i => ({ key: bytes(i), value: bytes(i + 1) })) },
  'a page with gaps': {
    kind: 'list',
    items: many(i => (i % 3 ? { key: bytes(i) } : {})),
    cursor: Buffer.from('"reply":[]'),
  },
  'a long map': { kind: 'nested', value: { kind: 'map', items: many(bulk) } },
  'long values in a short one': {
    kind: 'nested',
    value: { kind: 'pair-map', items: [bulk(1), entries, entries, bulk(2)] },
  },
}

/** A reply as it arrives from another thread or node. */
function transferred(reply: Reply): Reply {
  const writer = new ByteWriter()
  writeReply(writer, reply)
  return readReply(new ByteReader(writer.finish()))
}

function inIncrements(work: Pausable<Buffer>): Buffer {
  for (let increments = 1; ; increments++) {
    const next = work.next()
    if (next.done !== true) continue
    assert.ok(increments >= count / incrementItemsMax, `${increments} increments`)
    return next.value
  }
}

const resultOf = (reply: Reply) => ({ reply, revision: 7, lagMs: 2 })
const jsonOf = (reply: Reply) => replyJson(CommandResponse.decode(encodeResponse(resultOf(reply), 0n)))

describe('a long reply is encoded in increments, to the same bytes as in one piece', () => {
  for (const [name, plain] of Object.entries(replies))
    it(name, () => {
      for (const reply of [plain, transferred(plain)]) {
        assert.ok(isLong(reply))
        const result = resultOf(reply)
        assert.ok(
          inIncrements(encodeLongResponse(result, reply, 9n)).equals(encodeResponse(resultOf(plain), 9n)),
        )
        assert.equal(
          String(inIncrements(commandJson(result, { lag_ms: 0 }))),
          `${jsonText({ lag_ms: 0, ...jsonOf(plain) })}\n`,
        )
      }
    })

  const counts = many((i): Reply => ({ kind: 'count', count: i }))
  for (const [name, all] of [
    ['an atomic call with many replies', counts],
    [
      'an atomic call with long replies',
      [replies['a long map']!, ...counts.slice(0, 3), ...Object.values(replies)],
    ],
  ] as const)
    it(name, () => {
      const result = resultOf(transferred(atomicReply(all)))
      const positions = [...all.keys()].filter(i => i !== 2)
      const responses = positions.map(i => writeResponse(resultOf(all[i]!), 0n))
      assert.ok(
        inIncrements(encodeAtomicResponse(result, positions)).equals(
          encodeMessage(AtomicResponse, { responses, revision: 7n }),
        ),
      )
      assert.equal(
        String(inIncrements(atomicJson(result))),
        `${jsonText({ outcome: 'applied', revision: 7, replies: all.map(jsonOf) })}\n`,
      )
    })
})
