/** Published messages on their way to one node. One call is in flight at a time, which keeps them in order and batches them. */

import { type Bytes, fromLatin1, toLatin1 } from '../../../base/lib/bytes.ts'
import { extended } from '../../../base/lib/extended.ts'
import { type Peers, plainCall } from '../ports.ts'

/** The node-to-node command. It has three arguments per message: the namespace, the channel and the message. */
export const deliverCommand = 'CHANNEL.DELIVER'

const deliverMsMax = 1_000
/** A batch ends with the message that reaches this size. */
const batchBytesMax = 1024 * 1024
const defaultWaitingBytesMax = 32 * 1024 * 1024

interface Message {
  /** Published with SPUBLISH, whose channels are a separate namespace. */
  readonly isSharded: boolean
  readonly channel: Bytes
  readonly message: Bytes
}

interface Waiting extends Message {
  readonly settle: (count: number) => void
}

/** The fixed overhead keeps a batch of short messages within the argument limit of a call. */
const bytesOf = ({ channel, message }: Message) => 64 + channel.length + message.length

export class PeerOutbox {
  private readonly address: string
  private readonly peers: Peers
  /** Limits the backlog for a node that does not respond. Further messages do not reach that node. */
  private readonly waitingBytesMax: number
  private readonly waiting: Waiting[] = []
  private waitingBytes = 0
  private isSending = false

  constructor(address: string, peers: Peers, waitingBytesMax = defaultWaitingBytesMax) {
    this.waitingBytesMax = waitingBytesMax
    this.address = address
    this.peers = peers
  }

  /** Resolves with the number of receivers on that node, or 0 if it does not respond. */
  send(message: Message): Promise<number> {
    if (this.waitingBytes > this.waitingBytesMax) return Promise.resolve(0)
    return new Promise(settle => {
      this.waiting.push(extended(message, { settle }))
      this.waitingBytes += bytesOf(message)
      if (!this.isSending) void this.run()
    })
  }

  private async run(): Promise<void> {
    this.isSending = true
    // Messages published in the same tick share a batch.
    await Promise.resolve()
    while (this.waiting.length > 0) {
      const batch = this.take()
      const args = batch.flatMap(({ isSharded, channel, message }) => [
        fromLatin1(isSharded ? 'sharded' : 'channel'),
        channel,
        message,
      ])
      const call = { ...plainCall(deliverCommand, args, deliverMsMax), forward: false, hops: 1 }
      const counts = await this.peers.execute(this.address, call).then(
        ({ reply }) =>
          reply.kind === 'list' ? reply.items.map(({ value }) => Number(toLatin1(value!))) : [],
        () => [],
      )
      for (const [i, { settle }] of batch.entries()) settle(counts[i] ?? 0)
    }
    this.isSending = false
  }

  private take(): Waiting[] {
    let bytes = 0
    let count = 0
    while (count < this.waiting.length && bytes < batchBytesMax) bytes += bytesOf(this.waiting[count++]!)
    this.waitingBytes -= bytes
    return this.waiting.splice(0, count)
  }
}
