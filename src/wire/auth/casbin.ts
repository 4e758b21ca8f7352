/**
 * Loads a Casbin model and policy. With the built-in model, Casbin resolves roles once per reload and lib/wildcard.ts
 * matches objects, because a Casbin decision can take milliseconds and a scan needs thousands. With a custom model, Casbin
 * decides for each object, behind a cache and within a time budget.
 */
import type { Enforcer, Model } from 'casbin'
import { LRUCache } from 'lru-cache'
import { RoundhouseError } from '../../base/errors.ts'
import { fromLatin1, toUtf8 } from '../../base/lib/bytes.ts'
import { decideAcrossDatabases, extendMatcher, matcherFunctions, namesExcludedBy } from './rules/matcher.ts'
import { ownModel, type PolicyLines, type PolicyShape, readPolicy, repairPolicy } from './rules/policy.ts'
import {
  type Action,
  keyObject,
  type Need,
  type Restriction,
  type Rights,
  rightsFrom,
} from './rules/rights.ts'
import type { Read } from './rules/users.ts'

const decisionsMax = 100_000
/** Total length of the cached requests. */
const decisionCharsMax = 16 * 2 ** 20
/** Time per second that uncached decisions may take. */
const decidingMsMax = 200

export interface Rules {
  /** Role names. No caller may log in under one. */
  readonly roles: ReadonlySet<string>
  /** Every subject that the policy names. */
  readonly names: ReadonlySet<string>
  /** Returns null if the policy does not name the user. */
  rightsOf(user: string): Rights | null
  /** A `forbid` line does not count as naming its subject, so it takes nothing else from an admin's certificate. */
  forbiddenTo(user: string): readonly Restriction[]
}

/** `modelText` is null for the built-in model. With `previous`, a valid policy, invalid lines are repaired (`repairPolicy`). */
export async function loadRules(
  modelText: string | null,
  policyText: string,
  previous?: string,
): Promise<Read<Rules>> {
  const { newEnforcer, newModelFromString } = await import('casbin')
  try {
    const model = newModelFromString(modelText ?? ownModel)
    const shape = shapeOf(model)
    const custom = modelText === null ? null : shape
    const read = readPolicy(
      previous === undefined ? policyText : repairPolicy(policyText, previous, custom),
      custom,
    )
    if (!read.ok) return read
    const { rules, members } = read.value
    const enforcer = await newEnforcer(model, adapterOf(read.value))
    const subject = Math.max(0, shape.fields.indexOf('sub'))
    const roles = new Set(members.map(([, role]) => role))
    const names = new Set([...rules.map(rule => rule[subject]!), ...members.map(([member]) => member)])
    const rightsOf =
      modelText === null ? await resolveRights(enforcer, read.value, names) : await customRights(enforcer)
    return { ok: true, value: { roles, names, rightsOf, forbiddenTo: restrictionsOf(read.value) } }
  } catch (error) {
    return { ok: false, problems: [`Casbin cannot use the model: ${(error as Error).message}`] }
  }
}

/** Allows only what both sets of rules allow. */
export function intersectRules(a: Rules, b: Rules): Rules {
  return {
    roles: new Set([...a.roles, ...b.roles]),
    names: new Set([...a.names, ...b.names]),
    forbiddenTo: user => [...new Set([...a.forbiddenTo(user), ...b.forbiddenTo(user)])],
    rightsOf(user) {
      const [first, second] = [a.rightsOf(user), b.rightsOf(user)]
      if (first === null || second === null) return null
      return {
        may: (action, object) => first.may(action, object) && second.may(action, object),
        mayOnKey: (...request) => first.mayOnKey(...request) && second.mayOnKey(...request),
      }
    },
  }
}

function restrictionsOf({ members, forbidden }: PolicyLines): Rules['forbiddenTo'] {
  return user => {
    if (forbidden.length === 0) return []
    const subjects = new Set([user])
    for (const subject of subjects)
      for (const [member, role] of members) if (member === subject) subjects.add(role)
    return forbidden.flatMap(([subject, restriction]) =>
      subject === '*' || subjects.has(subject) ? [restriction] : [],
    )
  }
}

const sectionOf = (model: Model, name: 'r' | 'p' | 'g' | 'm') => model.model.get(name)?.get(name)

function shapeOf(model: Model): PolicyShape {
  return {
    fields: sectionOf(model, 'p')!.tokens.map(token => token.slice('p_'.length)),
    hasRoles: sectionOf(model, 'g') !== undefined,
  }
}

/** Hands Casbin the parsed lines, so that no second parser can read them differently. */
function adapterOf({ rules, members }: PolicyLines) {
  return {
    async loadPolicy(model: Model): Promise<void> {
      for (const rule of rules) sectionOf(model, 'p')!.policy.push([...rule])
      for (const member of members) sectionOf(model, 'g')!.policy.push([...member])
    },
  }
}

async function resolveRights(
  enforcer: Enforcer,
  { rules }: PolicyLines,
  names: ReadonlySet<string>,
): Promise<Rules['rightsOf']> {
  const grants = new Map([...names].map(name => [name, [] as Need[]]))
  for (const [subject, object, action] of rules) grants.get(subject!)!.push({ object, action } as Need)
  const subjects = new Map<string, readonly string[]>()
  for (const name of names) subjects.set(name, [name, ...(await enforcer.getImplicitRolesForUser(name))])
  // Built on first use: a policy may give many users a role with many rules.
  const rights = new Map<string, Rights>()
  return user => {
    const own = subjects.get(user)
    if (own === undefined) return null
    if (!rights.has(user)) rights.set(user, rightsFrom(own.flatMap(each => grants.get(each) ?? [])))
    return rights.get(user)!
  }
}

/** Throws if the model cannot decide a request. */
async function customRights(enforcer: Enforcer): Promise<Rules['rightsOf']> {
  const model = enforcer.getModel()
  const request = sectionOf(model, 'r')!.tokens
  if (request.length !== 3) throw new Error('a request must have three fields: subject, object and action')
  const matcher = sectionOf(model, 'm')!
  const written = matcher.value
  matcher.value = extendMatcher(written, request[1]!, request[2]!, shapeOf(model).fields.includes('eft'))
  for (const [name, run] of Object.entries(matcherFunctions)) await enforcer.addFunction(name, run)
  // Reports a syntax error or an unsupported effect now, instead of failing every request.
  enforcer.enforceSync('', 'cluster', 'read')
  const decide = cached((user, object, action) => {
    // Objects hold one character per byte, and the policy is Unicode text.
    return decideAcrossDatabases(toUtf8(fromLatin1(object)), name =>
      [name, ...namesExcludedBy(written, name)].every(each => enforcer.enforceSync(user, each, action)),
    )
  })
  // A custom matcher can grant rights to any name, so every user counts as named.
  return user => ({
    may: (action, object) => decide(user, object, action),
    mayOnKey: (action, key, database = 0) => decide(user, keyObject(database, key), action),
  })
}

type Decide = (user: string, object: string, action: Action) => boolean

/** The result throws OVERLOADED once uncached decisions have used up the current second's budget. */
function cached(decide: Decide): Decide {
  const decisions = new LRUCache<string, boolean>({
    max: decisionsMax,
    maxSize: decisionCharsMax,
    sizeCalculation: (_, key) => key.length,
  })
  let second = 0
  let spentMs = 0
  return (user, object, action) => {
    const key = `${user.length} ${user}${action} ${object}`
    const known = decisions.get(key)
    if (known !== undefined) return known
    const startMs = performance.now()
    if (Math.floor(startMs / 1_000) !== second) {
      second = Math.floor(startMs / 1_000)
      spentMs = 0
    }
    if (spentMs > decidingMsMax)
      throw new RoundhouseError('OVERLOADED', {
        what: 'milliseconds per second for access model decisions',
        max: decidingMsMax,
      })
    const isAllowed = decide(user, object, action)
    spentMs += performance.now() - startMs
    decisions.set(key, isAllowed)
    return isAllowed
  }
}
