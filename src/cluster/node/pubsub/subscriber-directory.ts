/**
 * How many subscribers each channel and pattern has in the whole cluster. A script cannot wait for other nodes, so every node
 * announces its own counts to all others as they change.
 *
 * The announcements to one node form a series with one call in flight. The first starts from nothing, and the others carry
 * changes. After any failure the sender starts a new series. A node with subscribers announces at every tick, and a receiver
 * forgets a series that has gone silent, so both a lost sender and a restarted receiver are repaired.
 */

import { resultOr } from '../../../base/lib/clock.ts'
import { visitEach } from '../../../base/lib/fan-out.ts'
import { turnBudgetOf } from '../../../base/lib/turn-budget.ts'
import type { SubscriberCounts } from '../../../core/commands/scripts/receivers.ts'
import { Component, every, type Part } from '../part.ts'
import { callPeer } from '../peer-methods.ts'
import type { NodeContext, OtherNodes } from '../routing/context.ts'
import type { Announcement, ChannelKind } from './ports.ts'

export type SubscriberDirectoryOptions = OtherNodes & Pick<NodeContext, 'clock' | 'random'>

const requestTimeoutMs = 1_000
const silenceMsMax = 5_000
/** The longest that a new subscriber waits for the other nodes to know of it. */
const waitMsMax = 100
/** JSON may need six bytes for each character, and a request is limited to 1 MiB. Longer names are counted only locally. */
const batchCharsMax = 64 * 1024
const itemChars = 16

/** A kind, a space and a name. */
type Key = string

interface Outgoing {
  readonly id: number
  /** The subscriptions that the series has yet to announce for the first time, or null. */
  initial: Iterator<Key> | null
  readonly changed: Set<Key>
  isFirst: boolean
  /** The previous series has failed, so no subscriber waits for this one until the node responds. */
  isDoubted: boolean
  hasFailed: boolean
  sending: Promise<void> | null
}

interface Incoming {
  readonly id: number
  readonly counts: Map<Key, number>
  heardMs: number
}

export class SubscriberDirectory extends Component<SubscriberDirectoryOptions> implements Part {
  readonly periodic = [every(1_000, () => this.tick())]
  private readonly totals: Record<ChannelKind, Map<string, number>> = {
    channel: new Map(),
    pattern: new Map(),
    sharded: new Map(),
  }
  /** Always the same object. */
  readonly counts: SubscriberCounts = this.totals
  private readonly own = new Map<Key, number>()
  /** By address. */
  private readonly outgoing = new Map<string, Outgoing>()
  /** By node ID. */
  private readonly incoming = new Map<string, Incoming>()

  /** Records the number of this node's subscribers. */
  set(kind: ChannelKind, name: string, count: number): void {
    const key = `${kind} ${name}`
    this.update(this.own, key, count)
    for (const { changed } of this.outgoing.values()) changed.add(key)
    this.announce()
  }

  /** Resolves when the other nodes have the changes so far, or after `waitMsMax`. Null if there is nothing to wait for. */
  announced(): Promise<void> | null {
    const pending = [...this.outgoing.values()].filter(each => each.sending !== null && !each.isDoubted)
    if (pending.length === 0) return null
    const sent = Promise.all(pending.map(({ sending }) => sending)).then(() => {})
    return resultOr(sent, undefined, this.options.clock, waitMsMax)
  }

  /** Returns false if the sender must start a new series. */
  receive(from: string, { id, isFirst, counts }: Announcement): boolean {
    if (isFirst) {
      this.forget(from)
      this.incoming.set(from, { id, counts: new Map(), heardMs: 0 })
    }
    const series = this.incoming.get(from)
    if (series?.id !== id) return false
    series.heardMs = this.options.clock.now()
    for (const [kind, name, count] of counts) this.update(series.counts, `${kind} ${name}`, count)
    return true
  }

  tick(): void {
    const { clock, others } = this.options
    for (const [node, { heardMs }] of this.incoming)
      if (clock.now() - heardMs > silenceMsMax) this.forget(node)
    if (this.own.size + this.outgoing.size === 0) return
    const addresses = others()
    for (const [address, series] of this.outgoing)
      if (!addresses.includes(address)) this.outgoing.delete(address)
      else if (series.hasFailed) this.startSeries(address, true)
    if (this.own.size > 0) this.announce()
  }

  private update(counts: Map<Key, number>, key: Key, count: number): void {
    const [kind, name] = partsOf(key)
    setCount(this.totals[kind], name, (this.totals[kind].get(name) ?? 0) + count - (counts.get(key) ?? 0))
    setCount(counts, key, count)
  }

  private forget(node: string): void {
    const counts = this.incoming.get(node)?.counts ?? new Map<Key, number>()
    this.incoming.delete(node)
    const work = visitEach(counts.keys(), key => this.update(counts, key, 0))
    void turnBudgetOf(this.options.clock).run('forgetting the subscribers of a node', work)
  }

  private startSeries(address: string, isDoubted: boolean): Outgoing {
    const id = this.options.random.below(2 ** 48)
    const series: Outgoing = {
      id,
      initial: this.own.keys(),
      changed: new Set(),
      isFirst: true,
      isDoubted,
      hasFailed: false,
      sending: null,
    }
    this.outgoing.set(address, series)
    return series
  }

  private announce(): void {
    for (const address of this.options.others()) {
      const series = this.outgoing.get(address) ?? this.startSeries(address, false)
      if (!series.hasFailed) series.sending ??= this.send(address, series)
    }
  }

  private async send(address: string, series: Outgoing): Promise<void> {
    // The changes of one command share a call.
    await Promise.resolve()
    do {
      const request = { id: series.id, isFirst: series.isFirst, counts: this.takeChanges(series) }
      const sent = callPeer(this.options.peers, address, 'CHANNEL.ANNOUNCE', request, requestTimeoutMs)
      const response = await sent.catch(() => null)
      series.isFirst = series.isDoubted = false
      series.hasFailed = response?.isKnown !== true
      // The receiver has restarted or has forgotten the series.
      if (response?.isKnown === false) {
        const next = this.startSeries(address, false)
        next.sending = this.send(address, next)
        await next.sending
      }
    } while ((series.initial !== null || series.changed.size > 0) && !series.hasFailed)
    series.sending = null
  }

  private takeChanges(series: Outgoing): Announcement['counts'] {
    const { changed } = series
    const counts: [ChannelKind, string, number][] = []
    let chars = 0
    const take = (key: Key) => {
      changed.delete(key)
      if (key.length > batchCharsMax) return
      chars += key.length + itemChars
      counts.push([...partsOf(key), this.own.get(key) ?? 0])
    }
    while (series.initial !== null && chars <= batchCharsMax) {
      const next = series.initial.next()
      if (next.done === true) series.initial = null
      else take(next.value)
    }
    for (const key of changed) {
      if (chars > batchCharsMax) break
      take(key)
    }
    return counts
  }
}

function partsOf(key: Key): [ChannelKind, string] {
  const space = key.indexOf(' ')
  return [key.slice(0, space) as ChannelKind, key.slice(space + 1)]
}

function setCount(counts: Map<string, number>, key: string, count: number): void {
  if (count === 0) counts.delete(key)
  else counts.set(key, count)
}
