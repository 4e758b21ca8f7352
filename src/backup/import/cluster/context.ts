import type { Failures } from '../failures.ts'
import type { Ledger } from '../follow/ledger.ts'
import type { Sides } from '../streams/ports.ts'

/** What the parts of one subscription share. */
export interface Context extends Sides {
  readonly ledger: Ledger
  readonly failures: Failures
  /** Whether a stream is selected. The destination's audit stream never is, because it cannot be copied into. */
  isCopied(stream: string): boolean
  readonly signal: AbortSignal
}

/** Returns all names of a space of the ledger, which must be small. */
export async function namesIn(ledger: Ledger, space: string): Promise<Buffer[]> {
  const names: Buffer[] = []
  for await (const page of ledger.pages(space)) names.push(...page)
  return names
}
