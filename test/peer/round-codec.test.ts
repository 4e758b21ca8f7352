import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { Frame } from '../../src/gen/roundhouse/v1/peer.ts'
import { decodeMessage } from '../../src/net/grpc/proto-io.ts'
import { decodeRound, encodeRound, isRoundFrame } from '../../src/peer/round-codec.ts'
import type { RoundFrame } from '../../src/shard/ports.ts'

const head = { epoch: 2 ** 52 - 1, number: 300 }
const frames: readonly RoundFrame[] = [
  { kind: 'request', ...head, cells: [1, 2, 3, 400, 500, 6] },
  { kind: 'response', ...head, agreed: Buffer.of(2), cells: [1, 90_000, 0, 1_800_000_000_000] },
  { kind: 'response', ...head, agreed: Buffer.of(0), cells: [] },
]

describe('the frame of a read round', () => {
  it('is decoded as it was encoded, also by the generated codec', () => {
    for (const frame of frames) {
      const bytes = encodeRound(frame)
      assert.ok(isRoundFrame(bytes))
      assert.deepEqual(decodeRound(bytes), frame)
      const { epoch, number, cells, agreed } = decodeMessage(Frame, bytes).round!
      assert.deepEqual([epoch, number, ...cells].map(Number), [frame.epoch, frame.number, ...frame.cells])
      assert.equal(agreed !== undefined, frame.kind === 'response')
    }
  })

  it('is rejected if it is truncated or is followed by other bytes', () => {
    const whole = encodeRound(frames[0]!)
    for (const bytes of [whole.subarray(0, -1), Buffer.concat([whole, whole])])
      assert.throws(() => decodeRound(bytes), { code: 'INVALID_ARGUMENT' })
  })
})
