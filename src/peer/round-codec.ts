/**
 * Encodes and decodes the frames of read rounds (shard/read-rounds.ts). Each is a roundhouse.v1.Frame with only its
 * `round` field. The input is untrusted.
 *
 *   Frame { 3 round: Round { 1 epoch · 2 number · 3 cells, packed · 4 agreed, in responses only } }
 */
import type { Bytes } from '../lib/bytes.ts'
import { varintBytes } from '../lib/varint.ts'
import type { RoundFrame } from '../shard/ports.ts'
import { ByteSink } from './byte-sink.ts'
import { ByteSource, malformedFrame } from './byte-source.ts'
import { frameLimits } from './frames.ts'

const roundTag = 0x1a
const epochTag = 0x08
const numberTag = 0x10
const cellsTag = 0x1a
const agreedTag = 0x22

export const isRoundFrame = (bytes: Bytes): boolean => bytes[0] === roundTag

const lengthed = (bytes: number): number => 1 + varintBytes(bytes) + bytes

export function encodeRound(frame: RoundFrame): Buffer {
  const { epoch, number, cells } = frame
  let cellsBytes = 0
  // Requests hold small integers and responses doubles, and V8 does not optimize `for…of` for both kinds of array.
  for (let i = 0; i < cells.length; i++) cellsBytes += varintBytes(cells[i]!)
  const agreedBytes = frame.kind === 'response' ? lengthed(frame.agreed.length) : 0
  const bytes = 2 + varintBytes(epoch) + varintBytes(number) + lengthed(cellsBytes) + agreedBytes
  const sink = new ByteSink(lengthed(bytes))
  sink.byte(roundTag)
  sink.varint(bytes)
  sink.byte(epochTag)
  sink.varint(epoch)
  sink.byte(numberTag)
  sink.varint(number)
  sink.byte(cellsTag)
  sink.varint(cellsBytes)
  for (let i = 0; i < cells.length; i++) sink.varint(cells[i]!)
  if (frame.kind === 'response') {
    sink.byte(agreedTag)
    sink.bytes(frame.agreed)
  }
  return sink.finish()
}

/** Throws INVALID_ARGUMENT. */
export function decodeRound(bytes: Bytes): RoundFrame {
  const end = bytes.length
  if (end > frameLimits.frameBytesMax)
    throw malformedFrame(`a read round of at most ${frameLimits.frameBytesMax} bytes`)
  const source = new ByteSource(bytes)
  if (source.number() !== roundTag || source.lengthWithin(end) !== end)
    throw malformedFrame('a read round alone in its frame')
  let epoch = 0
  let number = 0
  let agreed: Bytes | null = null
  const cells: number[] = []
  while (source.at < end) {
    const tag = source.number()
    if (tag === epochTag) epoch = source.number()
    else if (tag === numberTag) number = source.number()
    else if (tag === agreedTag) agreed = source.bytesWithin(end)
    else if (tag === cellsTag) {
      const to = source.lengthWithin(end)
      while (source.at < to) cells.push(source.number())
      if (source.at !== to) throw malformedFrame('fields that fit within their enclosing message')
    } else source.skip(tag, end)
  }
  if (source.at !== end) throw malformedFrame('fields that fit within their enclosing message')
  return agreed === null
    ? { kind: 'request', epoch, number, cells }
    : { kind: 'response', epoch, number, agreed, cells }
}
