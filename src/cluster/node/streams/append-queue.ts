import { notReady, overloaded } from '../../../base/errors.ts'
import type { Clock } from '../../../base/lib/clock.ts'
import type { Packed } from '../../../base/lib/packed.ts'
import type { PartitionLocation } from '../../../core/metadata/partition-slots.ts'
import { Component } from '../part.ts'
import { isPatient } from '../routing/busy-shards.ts'
import { SharedTrace, type Trace } from '../slow-log/trace.ts'

/**
 * Group commit for appends. While a partition has an append in flight, new appends wait and then share the next entry, with
 * one response from each follower and one row. A single append is sent at once, and the cost per append falls as the load
 * rises. Only one entry is in flight at a time, so appends keep their arrival order.
 *
 * Each caller receives the offset of its own first record. An error applies to all appends of the entry. Appends with a
 * session do not use this queue, because an entry has at most one session.
 */
export interface AppendQueueOptions {
  readonly clock: Clock
  readonly timeoutMsMax: number
  /** Appends the records of all batches as one entry and returns the offset of the first. */
  readonly append: (
    location: PartitionLocation,
    batches: readonly Packed[],
    timeoutMs: number,
    trace: Trace,
  ) => Promise<number>
}

export const appendLimits = {
  /** The limits of a combined entry. A larger append is sent alone. */
  recordsMax: 2_000,
  bytesMax: 1024 * 1024,
  /** The limit for all partitions together. */
  waitingMax: 20_000,
} as const

interface Waiting {
  readonly batch: Packed
  readonly timeoutMs: number
  /** On the monotonic clock, ms. It is renewed while the appends in front succeed. */
  deadline: number
  readonly isCanceled: () => boolean
  readonly trace: Trace | undefined
  readonly resolve: (offset: number) => void
  readonly reject: (error: unknown) => void
}

interface Queue {
  readonly location: PartitionLocation
  waiting: Waiting[]
}

export class AppendQueue extends Component<AppendQueueOptions> {
  /** A partition has a queue while it has an append in flight. */
  private readonly queues = new Map<string, Queue>()
  /** The number of appends that wait for an earlier one. */
  size = 0

  /** `isCanceled` is checked just before the append is sent. Rejects with the append's error, OVERLOADED or NOT_READY. */
  append(
    location: PartitionLocation,
    batch: Packed,
    timeoutMs: number,
    isCanceled: () => boolean = () => false,
    trace?: Trace,
  ): Promise<number> {
    const { clock } = this.options
    if (this.size >= appendLimits.waitingMax)
      return Promise.reject(overloaded('appends waiting', appendLimits.waitingMax))
    trace?.visit(location.shard)
    return new Promise((resolve, reject) => {
      const one = { batch, timeoutMs, deadline: clock.now() + timeoutMs, isCanceled, trace, resolve, reject }
      const name = `${location.id}/${location.partition}`
      const queue = this.queues.get(name)
      if (queue !== undefined) {
        queue.waiting.push(one)
        this.size++
        return
      }
      const created = { location, waiting: [] }
      this.queues.set(name, created)
      this.start(name, created, [one])
    })
  }

  private start(name: string, queue: Queue, together: readonly Waiting[]): void {
    const { append, clock, timeoutMsMax } = this.options
    const batches = together.map(({ batch }) => batch)
    const timeoutMs = Math.max(1, Math.max(...together.map(each => each.deadline)) - clock.now())
    append(queue.location, batches, timeoutMs, new SharedTrace(together.map(({ trace }) => trace))).then(
      first => {
        let offset = first
        for (const each of together) {
          each.resolve(offset)
          offset += each.batch.count
        }
        const nowMs = clock.now()
        for (const each of queue.waiting)
          if (isPatient(each.timeoutMs, timeoutMsMax)) each.deadline = nowMs + each.timeoutMs
        this.sendNext(name, queue)
      },
      error => {
        for (const each of together) each.reject(error)
        // After an error a producer may cancel its waiting appends, and it must get that chance before they are sent.
        clock.after(0, () => this.sendNext(name, queue))
      },
    )
  }

  private sendNext(name: string, queue: Queue): void {
    const together = this.take(queue)
    if (together.length > 0) this.start(name, queue, together)
    else this.queues.delete(name)
  }

  /** Takes the appends of the next entry. An empty result means that the queue is empty. */
  private take(queue: Queue): Waiting[] {
    const { recordsMax, bytesMax } = appendLimits
    const now = this.options.clock.now()
    const together: Waiting[] = []
    let records = 0
    let bytes = 0
    let taken = 0
    for (const each of queue.waiting) {
      const isOver = each.isCanceled() || each.deadline <= now
      if (!isOver) {
        records += each.batch.count
        bytes += each.batch.bytes.length
        if (together.length > 0 && (records > recordsMax || bytes > bytesMax)) break
        together.push(each)
      } else {
        // An append that its caller has abandoned must not be applied.
        each.reject(notReady('the append was canceled or timed out while it was queued'))
      }
      taken++
    }
    queue.waiting = queue.waiting.slice(taken)
    this.size -= taken
    return together
  }
}
