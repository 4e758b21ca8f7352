/** How a command draws from keys, or from elements that have their own rows (types/choice.ts). */
export type DrawMethod =
  /** For what only one replica runs: a read, or a write whose effects are replicated. */
  | { readonly kind: 'sample'; readonly onDrawn?: (rowNames: readonly string[]) => void }
  /** For the piece of a transaction, which every replica runs. One replica has sampled for all. */
  | { readonly kind: 'given'; readonly rowNames: readonly string[] }
  /** For entries and pieces up to feature level 9. Every replica derives the same rows from the seed. */
  | { readonly kind: 'seed' }

export const bySample: DrawMethod = { kind: 'sample' }
export const bySeed: DrawMethod = { kind: 'seed' }

export const drawLimits = {
  /** A draw can pause after this many elements, which take a few milliseconds. */
  incrementElementsMax: 512,
  /** The neighbors in a sorted set that a draw of many members reads together. */
  lookupMembersMax: 8,
} as const

/** Whether a draw pauses after it has done this many elements, if more follow. */
export const isPauseDue = (done: number): boolean => done > 0 && done % drawLimits.incrementElementsMax === 0
