/**
 * Encodes and decodes the frames of read rounds (shard/reads/read-rounds.ts). Each is a roundhouse.v1.Frame with only its
 * `round` field. The input is untrusted.
 *
 *   Frame { 3 round: Round { 1 epoch · 2 number · 3 cells, packed · 4 agreed, in responses only } }
 *
 * The cells of a request are its queries. Those of a response are its confirmations, with four numbers each.
 */
import type { Bytes } from '../../base/lib/bytes.ts'
import { appended } from '../../base/lib/short-list.ts'
import { varintBytes } from '../../base/lib/varint.ts'
import type { Confirmation, RoundFrame } from '../../cluster/shard/ports.ts'
import { ByteSink } from './byte-sink.ts'
import { ByteSource, malformedFrame } from './byte-source.ts'
import { lengthed } from './codec.ts'
import { frameLimits } from './frames.ts'

const roundTag = 0x1a
const epochTag = 0x08
const numberTag = 0x10
const cellsTag = 0x1a
const agreedTag = 0x22

export const isRoundFrame = (bytes: Bytes): boolean => bytes[0] === roundTag

export function encodeRound(frame: RoundFrame): Buffer {
  const { epoch, number } = frame
  let cellsBytes = 0
  let agreedBytes = 0
  if (frame.kind === 'request') for (const cell of frame.cells) cellsBytes += varintBytes(cell)
  else {
    for (const each of frame.confirmations) cellsBytes += confirmationBytes(each)
    agreedBytes = lengthed(frame.agreed.length)
  }
  const bytes = 2 + varintBytes(epoch) + varintBytes(number) + lengthed(cellsBytes) + agreedBytes
  const sink = new ByteSink(lengthed(bytes))
  sink.tagged(roundTag, bytes)
  sink.tagged(epochTag, epoch)
  sink.tagged(numberTag, number)
  sink.tagged(cellsTag, cellsBytes)
  if (frame.kind === 'request') for (const cell of frame.cells) sink.varint(cell)
  else {
    for (const { position, commit, configurationIndex, stampMs } of frame.confirmations) {
      sink.varint(position)
      sink.varint(commit)
      sink.varint(configurationIndex)
      sink.varint(stampMs)
    }
    sink.tagged(agreedTag, frame.agreed.length)
    for (const byte of frame.agreed) sink.byte(byte)
  }
  return sink.finish()
}

function confirmationBytes({ position, commit, configurationIndex, stampMs }: Confirmation): number {
  return varintBytes(position) + varintBytes(commit) + varintBytes(configurationIndex) + varintBytes(stampMs)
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
  let agreed: number[] | null = null
  let cellsFrom = 0
  let cellsTo = 0
  while (source.at < end) {
    const tag = source.number()
    if (tag === epochTag) epoch = source.number()
    else if (tag === numberTag) number = source.number()
    else if (tag === agreedTag) {
      agreed = new Array<number>(source.lengthWithin(end) - source.at)
      for (let i = 0; i < agreed.length; i++) agreed[i] = bytes[source.at++]!
    } else if (tag === cellsTag) {
      if (cellsTo > 0) throw malformedFrame('one list of cells in a read round')
      cellsTo = source.lengthWithin(end)
      cellsFrom = source.at
      source.at = cellsTo
    } else source.skip(tag, end)
  }
  source.expectEnd(end)
  // Only a later field tells what the cells are.
  source.at = cellsFrom
  return agreed === null
    ? { kind: 'request', epoch, number, cells: readQueries(source, cellsTo) }
    : { kind: 'response', epoch, number, agreed, confirmations: readConfirmations(source, cellsTo) }
}

function readQueries(source: ByteSource, end: number): number[] {
  const cells: number[] = []
  while (source.at < end) cells.push(source.number())
  source.expectEnd(end)
  return cells
}

function readConfirmations(source: ByteSource, end: number): Confirmation[] {
  let confirmations: Confirmation[] = []
  while (source.at < end)
    confirmations = appended(confirmations, {
      position: source.number(),
      commit: source.number(),
      configurationIndex: source.number(),
      stampMs: source.number(),
    })
  source.expectEnd(end)
  return confirmations
}
