import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { Frame } from '../../../src/base/gen/roundhouse/v1/peer.ts'
import { decodeMessage, encodeMessage } from '../../../src/base/net/grpc/proto-io.ts'
import type { RoundFrame } from '../../../src/cluster/shard/ports.ts'
import { decodeRound, encodeRound, isRoundFrame } from '../../../src/wire/peer/round-codec.ts'

const head = { epoch: 2 ** 52 - 1, number: 300 }
const confirmation = { position: 1, commit: 90_000, configurationIndex: 0, stampMs: 1_800_000_000_000 }
const frames: readonly RoundFrame[] = [
  { kind: 'request', ...head, cells: [1, 2, 3, 400, 500, 6] },
  { kind: 'response', ...head, agreed: [2, 255], confirmations: [confirmation, confirmation] },
  { kind: 'response', ...head, agreed: [0], confirmations: [] },
]

describe('the frame of a read round', () => {
  it('is decoded as it was encoded, also by the generated codec', () => {
    for (const frame of frames) {
      const bytes = encodeRound(frame)
      assert.ok(isRoundFrame(bytes))
      assert.deepEqual(decodeRound(bytes), frame)
      const { epoch, number, cells, agreed } = decodeMessage(Frame, bytes).round!
      const sent = frame.kind === 'request' ? frame.cells : frame.confirmations.flatMap(Object.values)
      assert.deepEqual([epoch, number, ...cells].map(Number), [frame.epoch, frame.number, ...sent])
      assert.deepEqual(agreed && [...agreed], frame.kind === 'response' ? frame.agreed : undefined)
    }
  })

  it('is rejected if its cells end within a confirmation', () => {
    const round = { epoch: 1n, number: 1n, cells: [0n, 5n, 0n], agreed: Buffer.of(1) }
    const bytes = encodeMessage(Frame, { handshake: undefined, messages: [], round })
    assert.throws(() => decodeRound(bytes), { code: 'INVALID_ARGUMENT' })
  })

  it('is rejected if it is truncated or is followed by other bytes', () => {
    const whole = encodeRound(frames[0]!)
    for (const bytes of [whole.subarray(0, -1), Buffer.concat([whole, whole])])
      assert.throws(() => decodeRound(bytes), { code: 'INVALID_ARGUMENT' })
  })
})
