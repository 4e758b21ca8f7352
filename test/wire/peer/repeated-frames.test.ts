import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import type { PeerMessage } from '../../../src/cluster/shard/ports.ts'
import { draft, type Message } from '../../../src/core/raft/types.ts'
import { decodeFrame, encodeFrames } from '../../../src/wire/peer/frames.ts'
import { FrameDecoder, FrameEncoder, repeatedMessagesMax } from '../../../src/wire/peer/repeated-frames.ts'

const heartbeat = (changed: Partial<Message> = {}, group = 1): PeerMessage => ({
  group,
  message: { ...draft('MsgHeartbeat', 2, 3, 4), index: 7, commit: 7, leaderCommit: 7, ...changed },
})
const usual = () => [heartbeat({ kind: 'MsgHeartbeatResp' }, 0), heartbeat()]
const bytesOf = (messages: readonly PeerMessage[]) => Buffer.concat(encodeFrames(messages).frames[0]!.parts)

describe('a frame of idle heartbeats', () => {
  it('is encoded and decoded once, also with other frames in between', () => {
    const [encoder, decoder] = [new FrameEncoder(), new FrameDecoder()]
    const encoded = encoder.encode(usual())
    const received = bytesOf(usual())
    const decoded = decoder.decode(received)
    received.fill(0)
    const vote = [heartbeat({ kind: 'MsgVote' })]
    encoder.encode(vote)
    decoder.decode(bytesOf(vote))
    assert.equal(encoder.encode(usual()), encoded)
    assert.equal(decoder.decode(bytesOf(usual())), decoded)
  })

  it('is not mistaken for one that differs in any field', () => {
    // Only the messages to a replica's own storage have a vote.
    const numbers = Object.entries(heartbeat().message)
      .filter(([name, value]) => typeof value === 'number' && name !== 'vote')
      .map(([name]) => ({ [name]: 9 }))
    const changes = [...numbers, { reject: true }, { kind: 'MsgCommit' as const }, { context: Buffer.of(1) }]
    for (const rest of [...changes.map(each => [heartbeat(each)]), [heartbeat({}, 2)], []]) {
      const [encoder, decoder] = [new FrameEncoder(), new FrameDecoder()]
      encoder.encode(usual())
      decoder.decode(bytesOf(usual()))
      const other = [usual()[0]!, ...rest]
      assert.deepEqual(encoder.encode(other), encodeFrames(other))
      assert.deepEqual(decoder.decode(bytesOf(other)), decodeFrame(bytesOf(other)))
    }
  })

  it('is not remembered if it is too long', () => {
    const decoder = new FrameDecoder()
    const bytes = bytesOf(new Array(repeatedMessagesMax + 1).fill(heartbeat()))
    assert.notEqual(decoder.decode(bytes), decoder.decode(bytes))
  })
})
