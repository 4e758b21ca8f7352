/**
 * Model and policy as Casbin reads them. It resolves roles, once for each change of the files; keys are matched by ourselves
 * (access/pattern.ts): a decision of Casbin takes up to milliseconds, and a scan asks for thousands. A model of one's own is
 * asked for each object, through a cache, and what a request may take of the node's time is bounded.
 */
import type { Enforcer } from 'casbin'
import { LRUCache } from 'lru-cache'
import { RoundhouseError } from '../errors.ts'
import { ownModel, readPolicy } from './rules/policy.ts'
import { type Action, type Need, objectOf, type Rights, rightsFrom } from './rules/rights.ts'
import type { Read } from './rules/users.ts'

const decisionsMax = 100_000
/** Of a second, for decisions that no cache has. */
const msOfSecondMax = 200

export interface Rules {
  /** Names that stand for several users: no caller may use one. */
  readonly roles: ReadonlySet<string>
  /** Whom the policy names. */
  readonly names: ReadonlySet<string>
  /** null: the rules do not name the user. */
  rightsOf(user: string): Rights | null
}

/** `modelText`: null for ours. */
export async function loadRules(modelText: string | null, policyText: string): Promise<Read<Rules>> {
  const { newEnforcer, newModelFromString, StringAdapter } = await import('casbin')
  let enforcer: Enforcer
  let fields: number | null = null
  try {
    const model = newModelFromString(modelText ?? ownModel)
    if (modelText !== null) fields = model.model.get('p')!.get('p')!.tokens.length
    const read = readPolicy(policyText, fields)
    if (!read.ok) return read
    const { rules, members } = read.value
    const lines = [...rules.map(rule => ['p', ...rule]), ...members.map(member => ['g', ...member])]
    enforcer = await newEnforcer(model, new StringAdapter(lines.map(line => line.join(', ')).join('\n')))
    const found = (await enforcer.getPolicy()).length
    if (found !== new Set(rules.map(rule => rule.join())).size)
      return { ok: false, mistakes: [`Casbin took ${found} of ${rules.length} rules`] }
    const roles = new Set(members.map(([, role]) => role))
    const names = new Set([...rules.map(([subject]) => subject!), ...members.map(([member]) => member)])
    const rights = new Map<string, Rights>()
    if (modelText === null)
      for (const name of names) {
        const own = await enforcer.getImplicitPermissionsForUser(name)
        rights.set(name, rightsFrom(own.map(([, object, action]) => ({ object, action }) as Need)))
      }
    else {
      const decide = decider(enforcer)
      // A custom matcher may give rights to any name, so every user counts as named.
      return {
        ok: true,
        value: {
          roles,
          names,
          rightsOf: user => ({
            may: (action, object) => decide(user, object, action),
            mayOnKey: (action, key) => decide(user, objectOf('key', key), action),
          }),
        },
      }
    }
    return { ok: true, value: { roles, names, rightsOf: user => rights.get(user) ?? null } }
  } catch (error) {
    return { ok: false, mistakes: [`Casbin refuses it: ${(error as Error).message}`] }
  }
}

function decider(enforcer: Enforcer): (user: string, object: string, action: Action) => boolean {
  const decisions = new LRUCache<string, boolean>({ max: decisionsMax })
  let second = 0
  let spentMs = 0
  const ask = (user: string, object: string, action: Action): boolean => {
    const key = `${user}\0${action}\0${object}`
    const known = decisions.get(key)
    if (known !== undefined) return known
    const beganMs = performance.now()
    if (Math.floor(beganMs / 1_000) !== second) {
      second = Math.floor(beganMs / 1_000)
      spentMs = 0
    }
    if (spentMs > msOfSecondMax)
      throw new RoundhouseError('OVERLOADED', {
        what: 'ms of a second for decisions of the access model',
        max: msOfSecondMax,
      })
    const isAllowed = enforcer.enforceSync(user, object, action)
    spentMs += performance.now() - beganMs
    decisions.set(key, isAllowed)
    return isAllowed
  }
  // Proglog asks for `*` whatever the record: in its files that is a right on all streams.
  return (user, object, action) =>
    ask(user, object, action) ||
    (object.startsWith('stream:') && action !== 'admin' && ask(user, '*', action))
}
