/** Translates a caller's rights into the grants that the entry of a script carries (commands/scripts/grants.ts). */

import { toLatin1 } from '../../base/lib/bytes.ts'
import { matcherOf } from '../../base/lib/wildcard.ts'
import type { ScriptAccess } from '../../cluster/node/scripts/ports.ts'
import type { Grant, ScriptNeed } from '../../core/commands/scripts/grants.ts'
import { type Action, keyObject, type Need, type Rights } from './rules/rights.ts'

/** A caller with more rules than this gets only the grants that a script turns out to need. */
const grantsMax = 64

export function scriptAccess(
  rights: Rights,
  database: number,
  onDenied: (action: Action, object: string) => void,
): ScriptAccess {
  const requestOf = ({ action, name }: ScriptNeed): Need =>
    action === 'publish'
      ? { action: 'write', object: `channel:${name}` }
      : { action, object: keyObject(database, name) }
  const may = (need: ScriptNeed) => {
    const { action, object } = requestOf(need)
    return rights.may(action, object)
  }
  const patterns = rights.rules && patternsOf(rights.rules, database)
  const decide = (need: ScriptNeed): Grant => {
    if (!may(need)) return { ...need, verdict: 'denied' }
    const pattern = patterns?.find(({ action, name }) => action === need.action && matcherOf(name)(need.name))
    if (pattern !== undefined) return pattern
    // A custom model can only be asked about one name, or about all keys (rules/matcher.ts).
    const all = { ...need, name: '*' }
    return need.action !== 'publish' && may(all)
      ? { ...all, verdict: 'pattern' }
      : { ...need, verdict: 'allowed' }
  }
  return {
    decide,
    grants(keys) {
      if (patterns !== undefined && patterns.length <= grantsMax) return { list: patterns, isComplete: true }
      const needs = keys
        .slice(0, grantsMax)
        .flatMap(key => (['read', 'write'] as const).map(action => ({ action, name: toLatin1(key) })))
      const distinct = new Map(
        needs.map(decide).map(grant => [`${grant.verdict} ${grant.action} ${grant.name}`, grant]),
      )
      return { list: [...distinct.values()], isComplete: false }
    },
    onDenied(need) {
      const { action, object } = requestOf(need)
      onDenied(action, object)
    },
  }
}

/**
 * In a script, a flush needs `write` on the name `*`, and the first grant that matches decides. Denying that name in a grant
 * of the released format stops a flush on replicas of every release alike.
 */
export function withoutFlush(access: ScriptAccess, onDenied: () => void): ScriptAccess {
  const noFlush: Grant = { action: 'write', name: '*', verdict: 'denied' }
  const isFlush = ({ action, name }: ScriptNeed) => action === noFlush.action && name === noFlush.name
  return {
    decide: need => (isFlush(need) ? noFlush : access.decide(need)),
    grants(keys) {
      const { list, isComplete } = access.grants(keys)
      return { list: [noFlush, ...list], isComplete }
    },
    onDenied: need => (isFlush(need) ? onDenied() : access.onDenied(need)),
  }
}

/** Every rule of the built-in model is `*` or starts with the kind of its objects (rules/policy.ts). */
function patternsOf(rules: readonly Need[], database: number): Grant[] {
  const patterns: Grant[] = []
  for (const { action, object } of rules) {
    const add = (granted: Grant['action'], kind: string) => {
      if (object === '*') patterns.push({ action: granted, verdict: 'pattern', name: object })
      else if (object.startsWith(kind))
        patterns.push({ action: granted, verdict: 'pattern', name: object.slice(kind.length) })
    }
    if (action === 'read' || action === 'write') add(action, keyObject(database, ''))
    if (action === 'write') add('publish', 'channel:')
  }
  return patterns
}
