/**
 * Published messages on their way to one node. One call is in flight at a time, which keeps them in order and batches them.
 *
 * A node replies when it has delivered a batch, which takes long if it has many subscribers. Meanwhile the sender probes it with
 * empty batches, and waits for as long as the node responds that it is delivering.
 */

import { fromLatin1, toLatin1 } from '../../../base/lib/bytes.ts'
import { visitEach } from '../../../base/lib/fan-out.ts'
import { sum } from '../../../base/lib/lists.ts'
import { turnBudgetOf } from '../../../base/lib/turn-budget.ts'
import { reportIn } from '../../../core/commands/machine/call-codec.ts'
import { Component } from '../part.ts'
import { type CallResult, executeAt, plainCall } from '../ports.ts'
import type { NodeContext } from '../routing/context.ts'
import { costInReport } from '../slow-log/timeline.ts'
import { Backlog } from './backlog.ts'
import type { Message } from './ports.ts'

/**
 * The node-to-node command. It has three arguments per message: the namespace, the channel and the message. It replies with a list
 * of the receivers of each. Without arguments, it replies at once with the count of the messages that the node has yet to deliver.
 */
export const deliverCommand = 'CHANNEL.DELIVER'

export const outboxLimits = {
  batchMessages: 2_048,
  batchBytes: 1024 * 1024,
  /** The time limit for sending a batch, and for the response to a probe. */
  responseMs: 1_000,
  probeMs: 200,
  /** A batch or its reply is lost if the node has had nothing to deliver for this long. */
  idleMs: 1_000,
  /** The transport needs some limit. The probes end a wait long before it. */
  deliveryMs: 3_600_000,
} as const

interface Options extends Pick<NodeContext, 'peers' | 'clock' | 'others'> {
  readonly address: string
  /** Limits the backlog for a node that does not respond. Older messages do not reach that node. */
  readonly failingBytesMax: number
}

const namespaces = { channel: fromLatin1('channel'), sharded: fromLatin1('sharded') }

export class PeerOutbox extends Component<Options> {
  readonly backlog = new Backlog()
  private isSending = false

  /** Resolves with the number of receivers of each message on that node, or 0 if it does not respond. */
  send(messages: readonly Message[]): Promise<readonly number[]> {
    if (!this.isSending) void this.run()
    return this.backlog.add(messages)
  }

  private async run(): Promise<void> {
    const { backlog } = this
    this.isSending = true
    // Messages published in the same tick share a batch.
    await Promise.resolve()
    while (!backlog.isEmpty) {
      const batch = backlog.oldest(outboxLimits)
      const result = await this.deliver(batch)
      const items = result?.reply.kind === 'list' ? result.reply.items : []
      const counts = batch.map((_, i) => (i < items.length ? Number(toLatin1(items[i]!.value!)) : 0))
      if (result !== null) charge(batch, counts, costInReport(reportIn(result)))
      await this.settle(counts)
      if (result === null) await this.settle(this.discarded())
    }
    this.isSending = false
  }

  private settle(counts: Iterable<number>): void | Promise<void> {
    const work = visitEach(counts, count => this.backlog.settle(count))
    return turnBudgetOf(this.options.clock).run('replying to publishers', work)
  }

  /** The counts of the messages that are discarded after a failure. A node that is down keeps no publisher waiting. */
  private *discarded(): Generator<number> {
    const { others, address, failingBytesMax } = this.options
    const bytesMax = others().includes(address) ? failingBytesMax : 0
    while (this.backlog.bytes > bytesMax) yield 0
  }

  /** Resolves with null if the node has failed. */
  private deliver(batch: readonly Message[]): Promise<CallResult | null> {
    const { clock } = this.options
    const { probeMs, idleMs, deliveryMs } = outboxLimits
    return new Promise(resolve => {
      let isOver = false
      let busyAtMs = clock.now()
      const end = (result: CallResult | null) => {
        isOver = true
        cancelProbe()
        resolve(result)
      }
      const probe = async () => {
        const sentMs = clock.now()
        const reply = (await this.call([], 0))?.reply ?? null
        if (isOver) return
        if (reply?.kind === 'count' && reply.count > 0) busyAtMs = clock.now()
        if (reply === null || sentMs - busyAtMs >= idleMs) end(null)
        else cancelProbe = clock.after(probeMs, probe)
      }
      let cancelProbe = clock.after(probeMs, probe)
      void this.call(batch, deliveryMs).then(end)
    })
  }

  private call(batch: readonly Message[], graceMs: number): Promise<CallResult | null> {
    const args = []
    for (const { kind, channel, message } of batch)
      args.push(namespaces[kind === 'sharded' ? kind : 'channel'], channel, message)
    const call = { ...plainCall(deliverCommand, args, outboxLimits.responseMs), forward: false, hops: 1 }
    return executeAt(this.options.peers, this.options.address, call, graceMs).catch(() => null)
  }
}

/** Divides what a batch has cost the other node among its messages, by their receivers. */
function charge(batch: readonly Message[], counts: readonly number[], us: number): void {
  if (us === 0) return
  const total = sum(counts)
  for (const [i, { trace }] of batch.entries())
    trace?.charge(us * (total === 0 ? 1 / batch.length : counts[i]! / total))
}
