import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { fromUtf8 } from '../../../src/base/lib/bytes.ts'
import { decodeResult, encodeResult } from '../../../src/core/commands/shared/entry-result.ts'
import { commands } from '../../../src/core/commands/table.ts'
import { limits } from '../../../src/core/keyspace/limits.ts'
import { KeyCall } from '../../../src/wire/resp/key-call.ts'

/** Returns what a Redis client gets from a retry of a command whose reply had this size. */
function retried(line: string, bytes: number): unknown {
  const replies = [{ kind: 'value', value: new Uint8Array(bytes) } as const]
  const stored = decodeResult(encodeResult({ kind: 'replies', replies, revision: 1 }))
  assert.ok(stored.kind === 'replies')
  const [name, ...args] = line.split(' ')
  const call = new KeyCall(commands.get(name!)!, args.map(fromUtf8), null, null)
  let received: unknown
  call.onReply = reply => {
    received = reply instanceof Error ? reply.message : reply.kind
  }
  call.receive({ reply: stored.replies[0]!, revision: 1, lagMs: 0 })
  return received
}

describe('a write that the node has retried for a Redis client', () => {
  it('returns an error instead of OK if its session did not store the reply', () => {
    for (const line of ['GETEX k', 'SORT k', 'BITFIELD k GET u8 0'])
      assert.match(String(retried(line, limits.sessionReplyBytesMax)), /was lost; the write was applied/)
  })

  it('returns a reply that was stored', () => {
    assert.equal(retried('GETEX k', 10), 'bulk')
  })
})
