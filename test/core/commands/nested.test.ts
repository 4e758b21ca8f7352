import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { replyJson } from '../../../src/base/api/json/reply.ts'
import { CommandResponse } from '../../../src/base/gen/clusterpb/cluster.ts'
import { decodeText, readValue } from '../../../src/client/commands/reply.ts'
import { nestedDepthMax } from '../../../src/core/commands/redis/nested.ts'
import type { RedisValue } from '../../../src/core/commands/redis/value.ts'
import { atomicReply, repliesOf } from '../../../src/core/commands/server/atomic.ts'
import { nested } from '../../../src/core/commands/shared/replies.ts'
import { printReply } from '../../../src/tools/cli/core/print.ts'
import { encodeResponse } from '../../../src/wire/peer/call-codec.ts'
import { array, integer, text } from '../../../src/wire/resp/values.ts'
import { RespWriter } from '../../../src/wire/resp/writer.ts'
import { readResponse } from '../../wire/peer/caller-codec.ts'

const sent = (value: RedisValue) =>
  CommandResponse.decode(encodeResponse({ reply: nested(value), revision: 7, lagMs: 0 }, 0n))
const resp = (value: RedisValue, version: 2 | 3) => String(new RespWriter(version).value(value).finish())

const streams: RedisValue = { kind: 'pair-map', items: [text('s'), array([integer(1), { kind: 'null' }])] }

describe('a nested reply', () => {
  it('keeps every kind of value when it is stored and when it is forwarded', () => {
    const value = array([
      streams,
      { kind: 'null-array' },
      { kind: 'status', text: 'OK' },
      { kind: 'error', text: 'ERR \xff' },
      { kind: 'integer', value: -(2n ** 63n) },
      { kind: 'double', value: Buffer.from('1.5') },
      ...(['set', 'map', 'pairs'] as const).map(kind => ({ kind, items: [text(''), text('b')] })),
    ])
    for (const reply of [repliesOf(atomicReply([nested(value)]))[0]!, readResponse(sent(value)).reply]) {
      assert.ok(reply.kind === 'nested')
      for (const version of [2, 3] as const) assert.equal(resp(reply.value, version), resp(value, version))
    }
  })

  it('is rejected beyond the depth limit', () => {
    let value = integer(1)
    for (let depth = 1; depth < nestedDepthMax; depth++) value = array([value])
    assert.deepEqual(readResponse(sent(value)).reply, nested(value))
    assert.throws(() => repliesOf(atomicReply([nested(array([value]))])), /more than 64 deep/)
  })

  it('has a form in RESP2, RESP3, JSON, the client and the terminal', () => {
    assert.equal(resp(streams, 2), '*1\r\n*2\r\n$1\r\ns\r\n*2\r\n:1\r\n$-1\r\n')
    assert.equal(resp(streams, 3), '%1\r\n$1\r\ns\r\n*2\r\n:1\r\n_\r\n')
    const response = sent(streams)
    assert.deepEqual(replyJson(response), {
      type: 'nested',
      reply: [{ key: 's', value: [1, null] }],
      revision: 7,
    })
    assert.deepEqual(readValue(response, decodeText), [['s', [1, null]]])
    const printed: string[] = []
    printReply({ write: (chunk: string) => printed.push(chunk) } as never, response)
    assert.equal(printed.join(''), '1# "s" =>\n   1) (integer) 1\n   2) (nil)\n')
  })
})
