import type { Bytes } from '../../../base/lib/bytes.ts'

/**
 * Snapshots of a geo namespace at one revision, for paginated queries. When an entry changes an object, its old row is
 * saved in every open view. Views live in one replica's memory. If a view is lost (after a leader change, a long idle
 * time or too many changes), the query continues on the current rows in ID order.
 *
 * Invariant: for each object of its namespace that changed after its revision, a view holds the row as of that
 * revision.
 */
export interface ReadView {
  readonly revision: number
  /** Objects that had expired by this time, in ms since 1970, are not in the view. */
  readonly nowMs: number
  /** Old rows by object ID, or null if the object did not exist. */
  readonly old: ReadonlyMap<string, Bytes | null>
}

interface RetainedView extends ReadView {
  readonly namespace: string
  readonly old: Map<string, Bytes | null>
  usedMs: number
}

export const readViewLimits = { viewsMax: 32, changesMax: 200_000, idleMs: 30_000 } as const

export class ReadViews {
  /** Ordered from least to most recently used. */
  private readonly views = new Map<string, RetainedView>()

  /**
   * Opens a view of the current state. Several queries may share it. Its idle time counts from `nowMs`, because the log
   * clock stands still in a shard without writes, and the next write would find the view too old.
   */
  open(namespace: string, revision: number, logNowMs: number, nowMs: number): void {
    if (this.find(namespace, revision, nowMs) !== undefined) return
    const view = { namespace, revision, nowMs: logNowMs, old: new Map(), usedMs: nowMs }
    this.views.set(nameOf(namespace, revision), view)
    if (this.views.size <= readViewLimits.viewsMax) return
    const [oldest] = this.views.keys()
    this.views.delete(oldest!)
  }

  find(namespace: string, revision: number, nowMs: number): ReadView | undefined {
    const name = nameOf(namespace, revision)
    const view = this.views.get(name)
    if (view === undefined) return undefined
    view.usedMs = Math.max(view.usedMs, nowMs)
    this.views.delete(name)
    this.views.set(name, view)
    return view
  }

  /** Saves an object's current row before an entry changes it. */
  note(namespace: string, id: string, row: Bytes | undefined, nowMs: number): void {
    for (const [name, view] of this.views) {
      if (view.usedMs + readViewLimits.idleMs < nowMs || view.old.size >= readViewLimits.changesMax)
        this.views.delete(name)
      else if (view.namespace === namespace && !view.old.has(id)) view.old.set(id, row ?? null)
    }
  }

  /** Must be called when the rows were replaced externally. */
  clear(): void {
    this.views.clear()
  }
}

const nameOf = (namespace: string, revision: number) => `${revision} ${namespace}`
