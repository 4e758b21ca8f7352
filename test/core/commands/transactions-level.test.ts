import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { ByteWriter } from '../../../src/base/lib/byte-writer.ts'
import { type Bytes, toLatin1 } from '../../../src/base/lib/bytes.ts'
import { type Command, type Reply, write } from '../../../src/core/commands/command.ts'
import { encodeEnvelope } from '../../../src/core/commands/machine/envelope.ts'
import { commands } from '../../../src/core/commands/table.ts'
import { finish, prepare, readPiece } from '../../../src/core/commands/transactions/commands.ts'
import {
  encodeFinish,
  encodePrepare,
  encodeRead,
  readResponse,
} from '../../../src/core/commands/transactions/messages.ts'
import { decodeReplies, type Piece, writePiece } from '../../../src/core/commands/transactions/piece.ts'
import { plain, Shard, sessionId, toBytes } from './shard.ts'

const addLevel = write({
  name: 'ADD',
  summary: 'Increments a key by the feature level at which it runs',
  usage: 'key',
  run: (keyspace, [key]) => commands.get('INCRBY')!.run(keyspace, [key!, toBytes(String(keyspace.level))]),
})

const table = new Map([...commands, [addLevel.name, addLevel]])
const flags = { mayWait: false, isDry: false, frees: false, takes: false }

function pieceAt(level: number): Piece {
  const operations = [{ command: addLevel.name, args: [toBytes('k')], position: 0 }]
  return { timeMs: 0, seed: 7, level, isIndependent: true, operations }
}

function step(shard: Shard, { name }: Command, args: readonly Bytes[], level: number): Reply {
  const operations = [{ command: name, args }]
  const applied = shard.apply(encodeEnvelope({ timestampMs: shard.nowMs, session: null, operations, level }))
  assert(applied.kind === 'replies')
  return applied.replies[0]!
}

function responseIn(reply: Reply, numbers: number) {
  const response = readResponse(reply, numbers)
  assert(!(response instanceof Error))
  return { revision: response.numbers[0]!, replies: decodeReplies(response.bytes).map(plain) }
}

describe('the feature level of a piece', () => {
  it('applies in READ, PREPARE and FINISH, whatever the level of their entries', () => {
    for (const level of [4, 5])
      for (const [preparedAt, finishedAt] of [[4, 5] as const, [5, 4] as const]) {
        const shard = new Shard(table)
        const request = { ...flags, id: toLatin1(sessionId(shard.nowMs + 30_000)), piece: pieceAt(level) }
        const readArgs = encodeRead({ ...request, sinceRevision: 0, sinceMs: 0 })
        const read = shard.machine.read(readPiece, readArgs, { wallNowMs: shard.nowMs })
        assert(read.kind === 'reply')
        assert.deepEqual(responseIn(read.reply, 3).replies, [level])
        const args = encodePrepare({ ...request, primaryShard: 1, step: 1, locks: new Map() })
        const { revision, replies } = responseIn(step(shard, prepare, args, preparedAt), 1)
        assert.deepEqual(replies, [level])
        step(shard, finish, encodeFinish({ id: request.id, verdict: 'commit', revision }), finishedAt)
        assert.equal(shard.call('GET', 'k'), String(level))
      }
  })

  it('is not encoded at level 4, which earlier releases read and write', () => {
    const writer = new ByteWriter()
    writePiece(writer, pieceAt(4))
    assert.equal(Buffer.from(writer.finish()).toString('hex'), '00070101000341444401016b')
  })
})
