/**
 * While no shard is written, a node sends each peer the same heartbeats and responses again and again. Both ends of a
 * stream remember the last such frame, so that it is encoded and decoded only once. The bytes on the wire are the same.
 */
import { type Bytes, copyOf, equalBytes } from '../../base/lib/bytes.ts'
import type { PeerMessage } from '../../cluster/shard/ports.ts'
import { isIdleHeartbeat } from '../../core/raft/types.ts'
import { decodeFrame, type EncodedFrames, encodeFrames } from './frames.ts'

/** A longer frame is not remembered. */
export const repeatedMessagesMax = 4_096
const repeatedBytesMax = 64 * repeatedMessagesMax

/** A message without a context also holds no view of its frame. */
const isRepeatable = ({ message }: PeerMessage) => isIdleHeartbeat(message) && message.context.length === 0

const mayRepeat = (messages: readonly PeerMessage[]) =>
  messages.length <= repeatedMessagesMax && messages.every(isRepeatable)

/** Compares all fields that a heartbeat or its response has (raft/types.ts). `known` is repeatable. */
function isRepeat({ group, message: a }: PeerMessage, known: PeerMessage): boolean {
  const b = known.message
  return (
    a.kind === b.kind &&
    group === known.group &&
    a.to === b.to &&
    a.from === b.from &&
    a.term === b.term &&
    a.logTerm === b.logTerm &&
    a.index === b.index &&
    a.commit === b.commit &&
    a.leaderCommit === b.leaderCommit &&
    a.reject === b.reject &&
    a.rejectHint === b.rejectHint &&
    a.context.length === 0
  )
}

export class FrameEncoder {
  private last: { readonly messages: readonly PeerMessage[]; readonly encoded: EncodedFrames } | null = null

  /** Like `encodeFrames`. Neither the messages nor the result may be modified afterward. */
  encode(messages: readonly PeerMessage[]): EncodedFrames {
    const { last } = this
    if (
      last?.messages.length === messages.length &&
      messages.every((each, i) => isRepeat(each, last.messages[i]!))
    )
      return last.encoded
    const encoded = encodeFrames(messages)
    if (mayRepeat(messages)) this.last = { messages, encoded }
    return encoded
  }
}

export class FrameDecoder {
  private last: { readonly bytes: Bytes; readonly messages: readonly PeerMessage[] } | null = null

  /** Like `decodeFrame`. */
  decode(bytes: Bytes): readonly PeerMessage[] {
    if (this.last !== null && equalBytes(bytes, this.last.bytes)) return this.last.messages
    const messages = decodeFrame(bytes)
    if (bytes.length <= repeatedBytesMax && mayRepeat(messages))
      this.last = { bytes: copyOf(bytes, 0, bytes.length), messages }
    return messages
  }
}
