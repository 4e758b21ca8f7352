import type { Bytes } from '../../lib/bytes.ts'

/**
 * Namespaces of located things as they were at one revision, for answers that take several turns: what an entry changes
 * meanwhile leaves its old row here. They are in the memory of one replica. Where a view is gone (another replica leads,
 * nobody used it for long, too much has changed), an answer goes on with the rows as they are, in the order of ids.
 *
 * Invariant: a view has, for each thing of its namespace that changed after its revision, the row that it had at it.
 */
export interface ReadView {
  readonly revision: number
  /** What is over by then is not in it, ms since 1970. */
  readonly nowMs: number
  /** By id; null: there was none. */
  readonly old: ReadonlyMap<string, Bytes | null>
}

interface Kept extends ReadView {
  readonly namespace: string
  readonly old: Map<string, Bytes | null>
  usedMs: number
}

export const readViewLimits = { viewsMax: 32, changesMax: 200_000, idleMs: 30_000 } as const

export class ReadViews {
  /** Those that were used last are last. */
  private readonly views = new Map<string, Kept>()

  /** The view of what there is now: several answers may share it. */
  open(namespace: string, revision: number, nowMs: number): void {
    if (this.find(namespace, revision, nowMs) !== undefined) return
    const view = { namespace, revision, nowMs, old: new Map(), usedMs: nowMs }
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

  /** An entry is about to change a thing, whose row is this one. */
  note(namespace: string, id: string, row: Bytes | undefined, nowMs: number): void {
    for (const [name, view] of this.views) {
      if (view.usedMs + readViewLimits.idleMs < nowMs || view.old.size >= readViewLimits.changesMax)
        this.views.delete(name)
      else if (view.namespace === namespace && !view.old.has(id)) view.old.set(id, row ?? null)
    }
  }

  /** The rows were replaced from outside. */
  clear(): void {
    this.views.clear()
  }
}

const nameOf = (namespace: string, revision: number) => `${revision} ${namespace}`
