/**
 * Decides the verdict on a recorded workload. The checker verifies the history, and the ledger verifies acknowledged
 * writes. The verdict is `not-linearizable` if either proves a violation, `linearizable` if the checker proves every
 * key and all data could be read back, and otherwise `unknown`.
 */

import { createReadStream } from 'node:fs'
import { linesOf } from '../../../base/lib/saved-text.ts'
import { check } from '../linearizability/check.ts'
import { HistoryBuilder } from '../linearizability/event.ts'
import { eventOfLine } from '../linearizability/json-lines.ts'
import { kvModel } from '../linearizability/kv-model.ts'
import type { Window } from '../linearizability/window.ts'
import type { FinalReads } from './final-reads.ts'
import type { Ledger } from './ledger.ts'

export interface Verification {
  readonly verdict: 'linearizable' | 'not-linearizable' | 'unknown'
  readonly operations: number
  readonly keys: number
  /** A minimal set of operations that cannot be ordered, or null if the checker found none. */
  readonly window: Window | null
  /** Descriptions of the violations that the ledger and the checker found. */
  readonly violations: readonly string[]
  /** Reasons why the result is inconclusive: failed reads, unchecked keys or unexpected errors. */
  readonly inconclusiveReasons: readonly string[]
}

export interface VerificationOptions {
  /** Time limit for the checker. */
  readonly timeoutMs: number
  /** Receives the fraction of keys that have been verified. */
  readonly onProgress: (done: number) => void
}

const undecidedShownMax = 5
const lineBytesMax = 16 * 2 ** 20

/** `path` is the complete history file. */
export async function verifyHistory(
  path: string,
  ledger: Ledger,
  finalReads: FinalReads,
  options: VerificationOptions,
): Promise<Verification> {
  const model = kvModel(null)
  const history = new HistoryBuilder(model)
  let number = 0
  // The first line is the header.
  for await (const lines of linesOf(createReadStream(path), { lineBytesMax }))
    for (const line of lines) if (++number > 1) history.add(eventOfLine(line.toString()), number)
  const operations = history.operations()
  const found = check(operations, model, {
    timeoutMs: options.timeoutMs,
    onProgress: ({ keysDone, keys }) => options.onProgress(keysDone / keys),
  })
  const window = found.kind === 'not-linearizable' ? found.window : null
  const violations = [
    ...ledger.violations,
    ...(window === null ? [] : [`the operations on ${JSON.stringify(window.key)} cannot be ordered`]),
  ]
  const inconclusiveReasons = [...finalReads.unreadable, ...ledger.faults]
  if (found.kind === 'unknown') {
    const listed = found.undecided.slice(0, undecidedShownMax).join(' ')
    const more = found.undecided.length > undecidedShownMax ? ' …' : ''

    inconclusiveReasons.push(
      `the checker ran out of ${found.reason}; keys without a verdict: ${listed}${more}`,
    )
  }
  if (!operations.some(each => each.returnedAt !== Number.POSITIVE_INFINITY))
    inconclusiveReasons.push('no operation completed')
  const verdict =
    violations.length > 0 ? 'not-linearizable' : inconclusiveReasons.length > 0 ? 'unknown' : 'linearizable'
  return {
    verdict,
    operations: operations.length,
    keys: found.stats.keys,
    window,
    violations,
    inconclusiveReasons,
  }
}
