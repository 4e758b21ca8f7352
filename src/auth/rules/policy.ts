import { actions, objectKinds } from './rights.ts'
import type { Read } from './users.ts'

/**
 * Lines of Casbin's policy files, checked one by one: Casbin passes over what it can't read, and then locks everybody out
 * or lets too many in.
 *
 *   p, writers, key:orders:*, write
 *   g, alice, writers
 */
export interface PolicyLines {
  readonly rules: readonly (readonly string[])[]
  readonly members: readonly (readonly [member: string, role: string])[]
}

/** Our own model: a rule has a subject, an object and an action. */
export const ownModel = `[request_definition]
r = sub, obj, act
[policy_definition]
p = sub, obj, act
[role_definition]
g = _, _
[policy_effect]
e = some(where (p.eft == allow))
[matchers]
m = g(r.sub, p.sub) && r.obj == p.obj && r.act == p.act
`

/** `fields`: how many a rule has in a model of one's own, whose words are not ours to know; null: the model is ours. */
export function readPolicy(text: string, fields: number | null): Read<PolicyLines> {
  const rules: string[][] = []
  const members: (readonly [string, string])[] = []
  const mistakes: string[] = []
  for (const [i, line] of text.split(/\r?\n/).entries()) {
    if (line.trim() === '' || line.trim().startsWith('#')) continue
    const [kind, ...words] = line.split(',').map(word => word.trim())
    const why = mistakeIn(kind!, words, fields)
    if (why !== null) mistakes.push(`line ${i + 1}: ${why}`)
    else if (kind === 'p') rules.push(words)
    else members.push([words[0]!, words[1]!])
  }
  if (rules.length === 0 && mistakes.length === 0) mistakes.push('it has no rules')
  return mistakes.length === 0 ? { ok: true, value: { rules, members } } : { ok: false, mistakes }
}

function mistakeIn(kind: string, words: readonly string[], fields: number | null): string | null {
  if (words.some(word => word === '' || /["#]/.test(word)))
    return 'a field is empty, or has a quote or a # in it'
  if (kind === 'g') return words.length === 2 ? null : 'a membership is `g, USER, ROLE`'
  if (kind !== 'p') return 'a line begins with `p,` (a rule) or `g,` (a membership)'
  if (fields !== null)
    return words.length === fields ? null : `a rule of this model has ${fields} fields behind the p`
  if (words.length !== 3) return 'a rule is `p, USER OR ROLE, OBJECT, ACTION`'
  const [, object, action] = words as [string, string, string]
  if (!actions.some(each => each === action)) return `the action is one of ${actions.join(', ')}`
  const isObject =
    object === '*' ||
    object === 'cluster' ||
    objectKinds.some(
      each => each !== 'cluster' && object.startsWith(`${each}:`) && object.length > each.length + 1,
    )
  return isObject ? null : 'the object is key:PATTERN, stream:NAME, geo:NAMESPACE, channel:NAME, cluster or *'
}
