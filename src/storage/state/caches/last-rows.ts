import { endOfNamespace, namespaceOf } from '../namespaces.ts'

interface Gap {
  /** The last row before `end`, or '' if there is none. */
  readonly after: string
  readonly end: string
}

/**
 * Remembers the last checkpointed row of each namespace, which proves without a lookup that later keys are not in the base.
 * That covers most short-lived rows, because their keys start with a revision or a time: the elements of new collections,
 * expiries and prepared transactions. It also covers every namespace that is empty.
 */
export class LastRows {
  private readonly lastBefore: (end: string) => string
  private readonly gaps = new Map<number, Gap>()

  /** See `StateBase.lastBefore`. */
  constructor(lastBefore: (end: string) => string) {
    this.lastBefore = lastBefore
  }

  /** Must be called when the base has changed. */
  clear(): void {
    this.gaps.clear()
  }

  /** The key before which `isEmpty` would have to look for a row of the base, or null if it would not look. */
  unknownEnd(key: string): string | null {
    const namespace = namespaceOf(key)
    return this.gaps.has(namespace) ? null : endOfNamespace(namespace)
  }

  /** True if the base is known to have no row in [from, to), or no row `from` if `to` is omitted. */
  isEmpty(from: string, to = from): boolean {
    const namespace = namespaceOf(from)
    let gap = this.gaps.get(namespace)
    if (gap === undefined) {
      const end = endOfNamespace(namespace)
      if (end === null) return false
      gap = { after: this.lastBefore(end), end }
      this.gaps.set(namespace, gap)
    }
    return from > gap.after && (to === from || to <= gap.end)
  }
}
