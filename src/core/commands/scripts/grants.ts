/**
 * The caller's rights as a script's entry carries them. Replicas cannot consult the access rules themselves: each node has
 * its own files, and they change before an entry is replayed.
 */
import { type Bytes, toLatin1 } from '../../../base/lib/bytes.ts'
import { matcherOf } from '../../../base/lib/wildcard.ts'
import type { Command } from '../command.ts'
import { defaultKeyRights } from '../default-rights.ts'
import { keysOf } from '../shared/scatter.ts'

/** The indexes are stored. */
export const scriptActions = ['read', 'write', 'publish'] as const
export const verdicts = ['pattern', 'allowed', 'denied'] as const

/** An action on a key or a channel. The name has one character per byte, and the key `*` stands for all keys. */
export interface ScriptNeed {
  readonly action: (typeof scriptActions)[number]
  readonly name: string
}

/** A `pattern` allows all names that match it. The other verdicts are about exactly one name. */
export interface Grant extends ScriptNeed {
  readonly verdict: (typeof verdicts)[number]
}

export interface Grants {
  readonly list: readonly Grant[]
  /** If true, whatever the list does not allow is denied. Otherwise the caller's node has to decide. */
  readonly isComplete: boolean
}

/** Returns a function that says whether a need is met, or null if the grants do not say. */
export function deciderOf({ list, isComplete }: Grants): (need: ScriptNeed) => boolean | null {
  const tests = list.map(grant => ({
    grant,
    matches: grant.verdict === 'pattern' ? matcherOf(grant.name) : (name: string) => name === grant.name,
  }))
  return ({ action, name }) => {
    const found = tests.find(({ grant, matches }) => grant.action === action && matches(name))
    return found === undefined ? (isComplete ? false : null) : found.grant.verdict !== 'denied'
  }
}

/** Returns the needs of a Redis command. One that lists or counts keys needs the right on all of them. */
export function scriptNeedsOf(command: Command, args: readonly Bytes[]): ScriptNeed[] {
  if (command.keys === 'none') return []
  const rights =
    typeof command.rights === 'function'
      ? command.rights(args)
      : (command.rights ?? defaultKeyRights(command))
  const keys = keysOf(command, args)
  if (rights.kind !== 'keys' || keys.length === 0) return [{ action: command.access, name: '*' }]
  const needs = keys.flatMap((key, i) =>
    (i === 0 ? rights.first : rights.others).map(action => ({ action, name: toLatin1(key) })),
  )
  return rights.readsAnyKey === true ? [...needs, { action: 'read', name: '*' }] : needs
}
