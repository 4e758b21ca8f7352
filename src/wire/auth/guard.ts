import { setMaxListeners } from 'node:events'
import type { RoundhouseError } from '../../base/errors.ts'
import type { Rights } from './rules/rights.ts'

export interface Guard {
  /** The name used in error messages. */
  readonly caller: string
  /** The current rights. Throws UNAUTHENTICATED if the caller is unknown or has been removed. */
  rights(): Rights
  /** Aborts at the next change of the rules. */
  changed(): AbortSignal
  /** The stream that only nodes may write to, if there is one. */
  readonly auditStream: string | null
  onDenied(error: RoundhouseError): void
  /** Reports an administrative call, with its error if it failed. */
  onAdministered(description: string, error: Error | null): void
}

/** Runs `listener` after every change of the rules, until the returned function is called. */
export function onRulesChange(guard: Pick<Guard, 'changed'>, listener: () => void): () => void {
  let rules: AbortSignal
  const listen = () => {
    rules = guard.changed()
    setMaxListeners(0, rules)
    rules.addEventListener('abort', changed)
  }
  const changed = () => {
    listen()
    listener()
  }
  listen()
  return () => rules.removeEventListener('abort', changed)
}
