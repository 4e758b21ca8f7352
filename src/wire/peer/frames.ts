/**
 * roundhouse.v1.Frame is the unit sent on a stream between nodes. The first frame of a stream is the handshake. Every
 * later frame is a list of messages of at most `frameBytesMax` bytes, so that the entries of different groups
 * interleave on the connection. A larger message gets a frame of its own.
 *
 *   Frame { 1 handshake · 2 messages repeated GroupMessage · 3 round, in a frame of its own (round-codec.ts) }
 */

import { Frame, type Handshake } from '../../base/gen/roundhouse/v1/peer.ts'
import type { Bytes } from '../../base/lib/bytes.ts'
import { shortList } from '../../base/lib/short-list.ts'
import { varintBytes } from '../../base/lib/varint.ts'
import { encodeMessage } from '../../base/net/grpc/proto-io.ts'
import type { Identity } from '../../cluster/node/ports.ts'
import type { PeerMessage } from '../../cluster/shard/ports.ts'
import { ByteSink } from './byte-sink.ts'
import { ByteSource, decodeOrReject, malformedFrame } from './byte-source.ts'
import { apartBytes, messageBytes, readMessage, writeMessage } from './codec.ts'

export const trafficClasses = ['appends', 'control'] as const
export type TrafficClass = (typeof trafficClasses)[number]

export const frameLimits = {
  frameBytesMax: 1024 * 1024,
  /** A larger message cannot be sent, because the receiving server would close the stream. */
  messageBytesMax: 18 * 1024 * 1024,
  /** The handshake is parsed before the sender is known. */
  handshakeBytesMax: 4 * 1024,
} as const

const messagesTag = 0x12

export interface EncodedFrame {
  /** The encoded frame, in parts so that a large entry is not copied for each recipient. */
  readonly parts: readonly Buffer[]
  readonly bytes: number
  /** Number of messages in the frame. */
  readonly messages: number
}

export interface EncodedFrames {
  readonly frames: readonly EncodedFrame[]
  /** The number of messages that were dropped. */
  readonly tooLarge: number
}

/** Packs messages, in order, into as few frames as the limit allows. */
export function encodeFrames(messages: readonly PeerMessage[]): EncodedFrames {
  const frames: EncodedFrame[] = shortList()
  const sizes = new Array<number>(messages.length)
  let tooLarge = 0
  let from = 0
  let frameBytes = 0
  for (let i = 0; i < messages.length; i++) {
    const bytes = messageBytes(messages[i]!)
    sizes[i] = bytes
    if (bytes > frameLimits.messageBytesMax) {
      sizes[i] = 0
      tooLarge++
      continue
    }
    const framed = 1 + varintBytes(bytes) + bytes
    if (frameBytes > 0 && frameBytes + framed > frameLimits.frameBytesMax) {
      frames.push(encodeFrame(messages, sizes, from, i, frameBytes))
      from = i
      frameBytes = 0
    }
    frameBytes += framed
  }
  if (frameBytes > 0) frames.push(encodeFrame(messages, sizes, from, messages.length, frameBytes))
  return { frames, tooLarge }
}

function encodeFrame(
  messages: readonly PeerMessage[],
  sizes: readonly number[],
  from: number,
  to: number,
  bytes: number,
): EncodedFrame {
  let apart = 0
  for (let i = from; i < to; i++) if (sizes[i] !== 0) apart += apartBytes(messages[i]!)
  const sink = new ByteSink(bytes - apart, true)
  let count = 0
  for (let i = from; i < to; i++) {
    // No message is empty, so size 0 marks one that was too large.
    if (sizes[i] === 0) continue
    sink.tagged(messagesTag, sizes[i]!)
    writeMessage(sink, messages[i]!)
    count++
  }
  return { parts: sink.gathered(), bytes, messages: count }
}

export function encodeHandshake(identity: Identity, trafficClass: TrafficClass): Buffer {
  return encodeMessage(Frame, {
    handshake: { ...identity, lane: trafficClass },
    messages: [],
    round: undefined,
  })
}

/** Reads the first frame of a stream. Throws INVALID_ARGUMENT if it is not a handshake. */
export function readHandshake(bytes: Bytes): { identity: Identity; trafficClass: TrafficClass } {
  const { handshake, messages } = decodeOrReject(Frame, bytes, frameLimits.handshakeBytesMax, 'a handshake')
  const trafficClass = trafficClasses.find(each => each === handshake?.lane)
  if (handshake === undefined || trafficClass === undefined || messages.length > 0) {
    throw malformedFrame(`a handshake as the first frame, for lane ${trafficClasses.join(' or ')}`)
  }
  return { identity: identityOf(handshake), trafficClass }
}

export function identityOf({ clusterId, nodeId, storeId }: Handshake): Identity {
  return { clusterId, nodeId, storeId }
}

/** Decodes a frame after the handshake. The messages hold views of `bytes`. Throws INVALID_ARGUMENT. */
export function decodeFrame(bytes: Bytes): PeerMessage[] {
  const source = new ByteSource(bytes)
  const messages: PeerMessage[] = shortList()
  while (source.at < source.length) {
    if (source.number() !== messagesTag) throw malformedFrame('only messages after the handshake')
    // A small message takes many times its encoded size in memory, so an oversized frame may hold only one message.
    if (messages.length > 0 && source.length > frameLimits.frameBytesMax)
      throw malformedFrame(`one message in a frame over ${frameLimits.frameBytesMax} bytes`)
    messages.push(readMessage(source, source.lengthWithin(source.length)))
  }
  return messages
}
