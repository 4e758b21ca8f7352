import { applyingUs, sendingUs } from '../../../base/lib/prices.ts'
import type { Write } from './proposal.ts'

/** Divides what entries have cost their leader among their writes, by the number of their arguments. */
export function chargeWrites(
  writes: readonly (Write | null)[],
  entries: number,
  bytes: number,
  rows: number,
): void {
  let total = 0
  for (let i = 0; i < writes.length; i++) total += weightOf(writes[i]!)
  const us = applyingUs(entries, bytes, rows) + sendingUs(entries, bytes)
  for (let i = 0; i < writes.length; i++)
    writes[i]?.trace?.charge(Math.round((us * weightOf(writes[i]!)) / total))
}

function weightOf(write: Write | null): number {
  let weight = 1
  if (write !== null)
    for (let i = 0; i < write.operations.length; i++) weight += write.operations[i]!.args.length
  return weight
}
