/**
 * Histories of list-append transactions. Each key holds a list, a transaction appends to lists and reads whole lists,
 * and no element is appended to a key twice. A read therefore reveals the order of all earlier appends to its key.
 */

export type Step =
  /** `length` is the length of the list after the append, if the reply contained it. */
  | { readonly kind: 'append'; readonly key: string; readonly element: string; readonly length?: number }
  | { readonly kind: 'read'; readonly key: string; readonly elements: readonly string[] }

export interface Transaction {
  readonly process: string
  /** The reads of a transaction count only if it committed. */
  readonly steps: readonly Step[]
  /** A transaction with an unknown outcome may commit at any time after its call, or never. */
  readonly outcome: 'committed' | 'aborted' | 'unknown'
  /** Positions among all events, such as times. At equal positions, calls precede returns. */
  readonly calledAt: number
  readonly returnedAt: number
}

/** Longer lists are shown by their end, where reads differ. */
const shownElementsMax = 6

export function listText(elements: readonly string[]): string {
  const hidden = elements.length - shownElementsMax
  return `[${hidden > 0 ? `…${hidden} more ` : ''}${elements.slice(-shownElementsMax).join(' ')}]`
}

export function transactionText({ process, steps, outcome, calledAt, returnedAt }: Transaction): string {
  const texts = steps.map(step =>
    step.kind === 'append'
      ? `append ${step.key} ${step.element}`
      : `read ${step.key} ${listText(step.elements)}`,
  )
  const end = outcome === 'unknown' ? '?' : returnedAt
  return `${process}, ${outcome}, from ${calledAt} to ${end}: ${texts.join(', ')}`
}
