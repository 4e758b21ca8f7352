/**
 * A node's access to the event log in the meta shard (metadata/event-log/append.ts).
 *
 * The events that matter most happen while the log cannot be written. An event therefore gets its time and a key at once,
 * and waits in a bounded backlog that survives restarts. The node sends the backlog until the meta shard has confirmed it.
 * The key makes a repeated report harmless, whichever leader receives it.
 */

import { clusterEventKinds, type EventKindFacts } from '../../../base/api/event-log/cluster-event.ts'
import { featureLevels } from '../../../base/feature-levels.ts'
import { sleep } from '../../../base/lib/clock.ts'
import { type Deferred, deferred } from '../../../base/lib/deferred.ts'
import { groupBy } from '../../../base/lib/lists.ts'
import { reportsPerEntryMax } from '../../../core/metadata/event-log/append.ts'
import { bounded, clipped, type EventReport, queueOf } from '../../../core/metadata/event-log/rows.ts'
import { Component } from '../part.ts'
import type { NodeContext } from '../routing/context.ts'
import type { BacklogStore, EventPage, EventQuery, NewEvent } from './ports.ts'
import { type MetaRows, readEvents, readIndex } from './read-events.ts'

export const backlogMax = 1_000
/** The least time between two entries of one node. A burst of events shares entries. */
const pauseMs = 200
const retryMs = 1_000
const confirmationMsMax = 1_000
/** Flushes that are at most this far apart can be merged into one event. */
const mergedMsMax = 1_000

export interface EventLogOptions extends Pick<NodeContext, 'nodeId' | 'clock' | 'log' | 'timeMs' | 'level'> {
  readonly startCount: number
  readonly version: string
  readonly store: BacklogStore | undefined
  readonly rows: MetaRows
  readonly hasLeader: () => boolean
  readonly send: (reports: readonly EventReport[]) => Promise<unknown>
}

export class EventLog extends Component<EventLogOptions> {
  /** Distinguishes the keys of this process, even if its directory is a copy that repeats a start count. */
  private readonly keyPrefix =
    `${this.options.nodeId} ${this.options.startCount} ${Math.floor(this.options.clock.wall())}`
  private keyCount = 0
  private backlog: EventReport[] = [...(this.options.store?.previous?.reports ?? [])]
  private droppedCount = 0
  /** The events that are timed by the wall clock, because the cluster time was not known yet. */
  private readonly byWallClock = new WeakSet<EventReport>()
  /** The unsent flush events, into which later flushes can be merged. */
  private readonly unsent = new WeakMap<EventReport, { readonly message: string; readonly count: number }>()
  private emptied: Deferred<void> | null = null
  private ending: string | undefined
  private state: 'starting' | 'idle' | 'sending' | 'stopped' = 'starting'

  /** Called once the node is a member. */
  start(): void {
    if (this.state !== 'starting') return
    this.state = 'idle'
    void this.send()
  }

  /** The node's next process gives `ending` as the cause of its start. */
  stop(ending: string): void {
    this.state = 'stopped'
    this.ending = clipped(ending)
    this.save()
  }

  /** Records an event that happened `agoMs` ago. */
  note(event: NewEvent, agoMs = 0): void {
    if (this.state === 'stopped') return
    const { since = 1 }: EventKindFacts = clusterEventKinds[event.kind]
    // An earlier release would reject the whole entry, and after a rollback the whole backlog.
    if (this.options.level() < since) {
      this.options.log.warn(event.message, { cause: event.cause })
      return
    }
    const clusterMs = this.options.timeMs()
    const atMs = Math.max(0, Math.floor((clusterMs || this.options.clock.wall()) - agoMs))
    const report = bounded({
      atMs,
      ...event,
      // A replica of an earlier release would store the event without its shards, and so differ from the others.
      shards: this.options.level() < featureLevels.eventShards ? undefined : event.shards,
      key: event.key ?? `${this.keyPrefix} ${++this.keyCount}`,
    })
    if (this.backlog.some(({ key }) => key === report.key) || this.merge(report)) return
    if (clusterMs === 0) this.byWallClock.add(report)
    this.backlog.push(report)
    if (this.backlog.length > backlogMax) this.dropOne()
    this.save()
    void this.send()
  }

  /** Never fails. Resolves when the event is in the log, or after a short time if it has to wait for a quorum. */
  async record(event: NewEvent): Promise<void> {
    this.note(event)
    if (this.state !== 'sending' || !this.options.hasLeader()) return
    this.emptied ??= deferred()
    await Promise.race([this.emptied.promise, sleep(this.options.clock, confirmationMsMax)])
  }

  /** Reads the node's own copy of the log, so it needs no quorum. */
  async list(query: EventQuery): Promise<EventPage> {
    const { rows, clock, hasLeader } = this.options
    const page = await readEvents(rows, this.backlog, query, () => sleep(clock, 0))
    return { ...page, isCurrent: page.isCurrent && hasLeader() }
  }

  /** When the latest successful backup of any kind finished, or null if the log has never had one. */
  backupMs(): number | null {
    return readIndex(this.options.rows)?.backupMs ?? null
  }

  /**
   * Adds a flush to an equal one that has not been sent yet. A test suite or a runaway loop then causes a few events per second,
   * and the first flush, whose time matters most, is not pushed out by its repetitions.
   */
  private merge(report: EventReport): boolean {
    if (report.kind !== 'flush') return false
    const at = this.backlog.findLastIndex(each => {
      const isEqual = each.cause === report.cause && this.unsent.get(each)?.message === report.message
      return isEqual && report.atMs - each.atMs < mergedMsMax
    })
    if (at === -1) {
      this.unsent.set(report, { message: report.message, count: 1 })
      return false
    }
    const first = this.backlog[at]!
    const count = this.unsent.get(first)!.count + 1
    // One unknown time makes the earliest unknown.
    const restoreMs = Math.min(first.restoreMs ?? 0, report.restoreMs ?? 0) || undefined
    const merged = { ...first, restoreMs, message: `${report.message} ${count} times` }
    this.unsent.set(merged, { message: report.message, count })
    this.backlog[at] = merged
    this.save()
    return true
  }

  /** Follows the rule of the log: the topic with the most events loses its oldest one. */
  private dropOne(): void {
    const queues = [...groupBy(this.backlog, queueOf).values()]
    const longest = queues.reduce((a, b) => (b.length > a.length ? b : a))
    this.backlog.splice(this.backlog.indexOf(longest[0]!), 1)
    this.droppedCount++
  }

  private save(): void {
    const { store, version } = this.options
    store?.save(() => ({ version, reports: this.backlog, ending: this.ending }))
  }

  private get isSending(): boolean {
    return this.state === 'sending'
  }

  private async send(): Promise<void> {
    if (this.state !== 'idle') return
    this.state = 'sending'
    while (this.isSending && this.backlog.length > 0) {
      const isSent = this.options.hasLeader() && (await this.sendBatch())
      await sleep(this.options.clock, isSent ? pauseMs : retryMs)
    }
    if (this.isSending) this.state = 'idle'
  }

  private async sendBatch(): Promise<boolean> {
    this.correctTimes()
    const batch = this.backlog.slice(0, reportsPerEntryMax)
    for (const report of batch) this.unsent.delete(report)
    try {
      await this.options.send(batch)
    } catch (error) {
      this.options.log.debug('events are not recorded yet', { error: (error as Error).message })
      return false
    }
    if (!this.isSending) return true
    // Events that were dropped from the backlog while in flight have been recorded after all.
    this.droppedCount -= batch.filter(report => !this.backlog.includes(report)).length
    this.backlog = this.backlog.filter(report => !batch.includes(report))
    this.save()
    if (this.backlog.length > 0) return true
    this.emptied?.resolve()
    this.emptied = null
    this.noteDropped()
    return true
  }

  private correctTimes(): void {
    const clusterMs = this.options.timeMs()
    if (clusterMs === 0) return
    const offMs = Math.round(clusterMs - this.options.clock.wall())
    this.backlog = this.backlog.map(report =>
      this.byWallClock.has(report) ? { ...report, atMs: Math.max(0, report.atMs + offMs) } : report,
    )
  }

  private noteDropped(): void {
    const { droppedCount } = this
    const { nodeId } = this.options
    if (droppedCount === 0) return
    this.droppedCount = 0
    this.note({
      kind: 'events_dropped',
      nodes: [nodeId],
      message: `${nodeId} dropped ${droppedCount} events`,
      cause: `more than ${backlogMax} were waiting to be recorded`,
    })
  }
}
