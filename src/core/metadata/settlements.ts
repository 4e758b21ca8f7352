/** An administrative call that changes nothing still stores its outcome in its session, so that no late copy of it acts. */

import type { Command } from '../commands/command.ts'
import { Withdrawal } from '../commands/machine/inner-calls.ts'
import { define, fits, flag, json, optional, text } from './rows.ts'

export interface Settlement {
  readonly response?: unknown
  readonly error?: { readonly code: string; readonly message: string }
  /** Stores nothing. It only finds out whether the session has an outcome. */
  readonly isProbe?: boolean
}

export const settle: Command = define<Settlement>(
  'META.SETTLE',
  {
    response: () => true,
    error: optional(fits({ code: text, message: (value: unknown) => typeof value === 'string' })),
    isProbe: optional(flag),
  },
  (_, settled) => {
    if (settled.isProbe === true) throw new Withdrawal(json({}))
    return json({ settled })
  },
)
