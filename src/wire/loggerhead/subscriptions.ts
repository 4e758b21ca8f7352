import { isError, RoundhouseError } from '../../base/errors.ts'
import { fromLatin1 } from '../../base/lib/bytes.ts'
import type { TurnBudget } from '../../base/lib/turn-budget.ts'
import type { GeoWatchService, OpenWatch } from '../../cluster/node/watch/ports.ts'
import type { Query } from './queries.ts'
import { sendLines } from './responses.ts'

/** The connection that receives the lines of subscriptions. */
export interface Listener {
  /** Resolves when the client has taken them. */
  push(lines: Buffer): Promise<void>
  rejectionOf(error: unknown): Buffer
  /** Ends the connection after the lines that were pushed. */
  end(): void
}

const subscriptionsMax = 100
/** The changes that are read at a time. The next read waits until the client has taken their lines. */
const changesBytesMax = 256 * 1024
const pollMs = 60_000

export class Subscriptions {
  private readonly geoWatches: GeoWatchService
  private readonly budget: TurnBudget
  private readonly signal: AbortSignal
  private readonly listener: Listener
  /** By the client's ID for the subscription, as a latin1 string. Reusing an ID replaces its subscription. */
  private readonly watches = new Map<string, OpenWatch>()

  /** `signal`: aborted when the connection closes. */
  constructor(geoWatches: GeoWatchService, budget: TurnBudget, signal: AbortSignal, listener: Listener) {
    this.budget = budget
    this.geoWatches = geoWatches
    this.signal = signal
    this.listener = listener
    signal.addEventListener('abort', () => this.close(), { once: true })
  }

  get size(): number {
    return this.watches.size
  }

  /**
   * Resolves when all later changes will be pushed. If the query asks for them, the current objects go to `dump` first.
   */
  async add(
    query: Query & { readonly kind: 'subscription' },
    dump: (lines: Buffer) => Promise<void>,
  ): Promise<void> {
    const { id, namespace, box, hasDump } = query
    const name = id.toString('latin1')
    this.remove(name)
    if (this.watches.size >= subscriptionsMax)
      throw new RoundhouseError('OVERLOADED', {
        what: 'subscriptions per connection',
        max: subscriptionsMax,
      })
    const pushing = { isBlocked: false }
    const watch = await this.geoWatches.open({
      isBlocked: () => pushing.isBlocked,
      namespace,
      area: box.map(fromLatin1),
      from: null,
      signal: this.signal,
      ...(hasDump ? { onObjects: objects => sendLines(this.budget, dump, namespace, objects, id) } : {}),
    })
    if (this.signal.aborted) {
      watch.close()
      return
    }
    this.watches.set(name, watch)
    void this.follow(query, name, watch, pushing)
  }

  close(): void {
    for (const name of [...this.watches.keys()]) this.remove(name)
  }

  private remove(name: string): void {
    this.watches.get(name)?.close()
    this.watches.delete(name)
  }

  private async follow(
    { id, namespace }: Query & { readonly kind: 'subscription' },
    name: string,
    watch: OpenWatch,
    pushing: { isBlocked: boolean },
  ): Promise<void> {
    const isOpen = () => this.watches.get(name) === watch
    const push = async (lines: Buffer) => {
      pushing.isBlocked = true
      if (isOpen()) await this.listener.push(lines)
      pushing.isBlocked = false
    }
    try {
      while (isOpen()) {
        const update = await watch.next(changesBytesMax, pollMs)
        if (update.kind === 'idle' || !isOpen()) continue
        const saved = update.changes.filter(({ kind, type }) => kind === 'set' && type !== 'exit')
        const objects = saved.map(({ key, value }) => ({ key: fromLatin1(key), value: value! }))
        await sendLines(this.budget, push, namespace, objects, id)
      }
    } catch (error) {
      if (!isOpen()) return
      // The connection ends, because a client that continued would not notice the gap.
      await this.listener.push(
        isError(error, 'COMPACTED')
          ? Buffer.concat([Buffer.from('1.0,"subscription '), id, Buffer.from(' fell behind"\n')])
          : this.listener.rejectionOf(error),
      )
      this.listener.end()
    }
  }
}
