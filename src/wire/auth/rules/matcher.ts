import { singleShardDatabases } from '../../../base/api/databases.ts'

/**
 * Gives a custom Casbin matcher two facts that it lacks, by extending each comparison of the requested object with
 * a rule's object. The model's own effect still combines the rules, so a deny rule is never overridden by a second request.
 *
 * 1. Proglog's policies grant `produce` and `consume` on the object `*` and compare with `==`. Such a rule covers every stream.
 * 2. FLUSHALL, SORT … GET and backups request a whole kind of objects, such as `key:*`. Casbin takes that for one name. Here, a
 *    deny rule matches it if it may cover any object of the kind, and an allow rule only if it covers arbitrary names.
 *
 * `channel:*` is not a whole kind in this sense, because each delivered message is checked against its own channel.
 */

/** For each whole kind, a name that only a pattern for all names is likely to match. */
const arbitraryNames: ReadonlyMap<string, string> = new Map([
  ['key:*', 'key:Zq 0:é/.'],
  ...singleShardDatabases.flatMap(database =>
    ['@', '~'].map(mark => [`key${mark}${database}:*`, `key${mark}${database}:Zq 0:é/.`] as const),
  ),
  ['geo:*', 'geo:Zq 0:é/.'],
  ['stream:*', 'stream:Zq-0._'],
])

/** The functions that an extended matcher calls. */
export const matcherFunctions = {
  coversStreams: (object: string, action: string, rule: string): boolean =>
    rule === '*' && object.startsWith('stream:') && action !== 'admin',

  deniesPart(object: string, rule: string, effect: string): boolean {
    if (effect !== 'deny' || !arbitraryNames.has(object)) return false
    // The pattern language is unknown, so only a literal prefix of another kind rules out an overlap.
    const kind = /^\^?(key:|key@\d+:|geo:|stream:|channel:|cluster)[^|]*$/.exec(rule)?.[1]
    return kind === undefined || object.startsWith(kind)
  },

  /** A second name that the rule must match. A pattern such as `key:?` matches the text `key:*` but not all keys. */
  witnessOf: (object: string, rule: string): string =>
    rule === object || rule === '*' ? object : (arbitraryNames.get(object) ?? object),
}

/** `matcher`, `object` and `action` are in Casbin's internal spelling, such as `r_obj`. */
export function extendMatcher(matcher: string, object: string, action: string, hasEffect: boolean): string {
  const denies = (rule: string) => `deniesPart(${object}, ${rule}, ${hasEffect ? 'p_eft' : '"allow"'})`
  const equality = new RegExp(`\\b${object}\\s*===?\\s*(p_\\w+)|\\b(p_\\w+)\\s*===?\\s*${object}\\b`, 'g')
  const call = new RegExp(`\\b(\\w+)\\(\\s*${object}\\s*,\\s*(p_\\w+)\\s*\\)`, 'g')
  // A comparison with a computed operand, such as `p.obj + "*"`, must stay in one piece.
  const isWhole = (text: string, at: number, length: number) =>
    !/[+.]\s*$/.test(text.slice(0, at)) && !/^\s*[+.[]/.test(text.slice(at + length))
  return matcher
    .replace(call, (found, name: string, rule: string) => {
      const witness = `${name}(witnessOf( ${object} , ${rule} ), ${rule})`
      return `(${denies(rule)} || ${found} && ${witness})`
    })
    .replace(equality, (found, right: string | undefined, left: string, at: number, text: string) => {
      if (!isWhole(text, at, found.length)) return found
      const rule = right ?? left
      return `(${denies(rule)} || ${found} || coversStreams(${object}, ${action}, ${rule}))`
    })
}

/**
 * Names of the requested kind that the matcher itself spells out, as in `r.obj != "key:secret"`. A request for the whole kind
 * needs them too.
 */
export function namesExcludedBy(matcher: string, object: string): string[] {
  if (!arbitraryNames.has(object)) return []
  const kind = object.slice(0, -1)
  const literals = [...matcher.matchAll(/"([^"]*)"|'([^']*)'/g)].map(found => found[1] ?? found[2]!)
  return literals.filter(text => text.startsWith(kind) && text !== kind)
}

/**
 * Decides a request with a custom model. A policy may allow everything and then exclude some `key:` names, as in a deny rule.
 * Such an exclusion must hold in the other databases too, unless the grant names the database. A grant does not name it if it
 * also matches the made-up object `key~N:NAME`.
 */
export function decideAcrossDatabases(object: string, decide: (object: string) => boolean): boolean {
  if (!decide(object)) return false
  if (!object.startsWith('key@')) return true
  return decide(object.replace(/^key@\d+/, 'key')) || !decide(object.replace('@', '~'))
}
