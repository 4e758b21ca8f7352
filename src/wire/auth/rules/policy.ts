/**
 * Parses and validates a Casbin policy file. Casbin itself skips lines that it cannot read, which would silently drop a
 * grant or a deny rule.
 *
 *   p, writers, key:orders:*, write
 *   g, alice, writers
 *   forbid, writers, flush        not Casbin's: it holds with every model and overrides every rule
 *
 * The file may come from a spreadsheet: quoted cells, empty trailing cells, and semicolons or tabs as separators.
 */
import { parse } from 'csv-parse/sync'
import { actions, objectKinds, type Restriction, restrictions } from './rights.ts'
import { namesIn, type Read } from './users.ts'

/** Rules and role memberships in file order, without duplicates. */
export interface PolicyLines {
  readonly rules: readonly (readonly string[])[]
  readonly members: readonly (readonly [member: string, role: string])[]
  /** The subject is a user, a role or `*`. */
  readonly forbidden: readonly (readonly [subject: string, restriction: Restriction])[]
}

/** What a custom model expects of its policy. */
export interface PolicyShape {
  /** Field names of a rule, such as `sub, obj, act, eft`. */
  readonly fields: readonly string[]
  readonly hasRoles: boolean
}

/** The built-in model: a rule has a subject, an object and an action. */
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

/** Comments, empty spreadsheet rows, and Excel's separator hint. */
const ignoredLine = /^(?:[\s,;"]*(?:#|$)|sep=.?$)/

/** `shape` is null for the built-in model. */
export function readPolicy(text: string, shape: PolicyShape | null): Read<PolicyLines> {
  const rules = new Map<string, readonly string[]>()
  const members = new Map<string, readonly [string, string]>()
  const forbidden: [string, Restriction][] = []
  const problems: string[] = []
  for (const [i, line] of text.split(/\r?\n/).entries()) {
    if (ignoredLine.test(line)) continue
    const [kind, ...fields] = cellsOf(line.trim()) ?? []
    const reason = kind === undefined ? 'a quote is unclosed or misplaced' : errorIn(kind, fields, shape)
    if (reason !== null) problems.push(`line ${i + 1}: ${reason}`)
    else if (kind === 'p') rules.set(fields.join('\n'), fields)
    else if (kind === 'forbid') forbidden.push([fields[0]!, fields[1] as Restriction])
    else members.set(fields.join('\n'), [fields[0]!, fields[1]!])
  }
  // An empty file is more likely a failed write than a decision. A comment shows that it is deliberate.
  if (rules.size === 0 && problems.length === 0 && !text.includes('#'))
    problems.push('the file has no rules; if that is intended, leave a comment line (#) in it')
  if (problems.length > 0) return { ok: false, problems }
  return { ok: true, value: { rules: [...rules.values()], members: [...members.values()], forbidden } }
}

/**
 * Replaces the invalid lines of `text` with the lines of `previous` about the users and roles that they name, so that a typo
 * revokes nothing. A text without any valid line is probably the wrong file, and is replaced as a whole.
 */
export function repairPolicy(text: string, previous: string, shape: PolicyShape | null): string {
  const linesOf = (whole: string) => whole.split(/\r?\n/).filter(line => !ignoredLine.test(line))
  const valid: string[] = []
  let invalid = ''
  for (const line of linesOf(text)) {
    if (readPolicy(`#\n${line}`, shape).ok) valid.push(line)
    else invalid += `${line}\n`
  }
  if (valid.length === 0) return previous
  const named = namesIn(invalid)
  const isNamed = (line: string) => {
    const subject = cellsOf(line.trim())![1]!
    return [...namesIn(subject)].every(word => named.has(word))
  }
  return ['#', ...valid, ...linesOf(previous).filter(isNamed)].join('\n')
}

/** Returns null if the line is not valid CSV. */
function cellsOf(line: string): string[] | null {
  // The first cell is a word, so the character after it is the separator.
  const delimiter = /^"?\w*"? *([;\t|])/.exec(line)?.[1] ?? ','
  try {
    const row = line.includes('"') ? parse(line, { delimiter, trim: true })[0]! : line.split(delimiter)
    const cells = row.map(cell => cell.trim())
    while (cells.at(-1) === '') cells.pop()
    // Spreadsheets capitalize the first letter of a cell.
    if (cells[0] === 'P' || cells[0] === 'G' || cells[0] === 'Forbid') cells[0] = cells[0].toLowerCase()
    return cells
  } catch {
    return null
  }
}

function errorIn(kind: string, fields: readonly string[], shape: PolicyShape | null): string | null {
  if (kind !== 'p' && kind !== 'g' && kind !== 'forbid')
    return 'expected `p,` (a rule), `g,` (a role membership), `forbid,` or `#` (a comment)'
  if (fields.includes('')) return `field ${fields.indexOf('') + 2} is empty`
  if (fields.some(field => field.includes('#'))) return 'a field contains #; put comments on their own lines'
  if (fields.some(field => field.includes('\ufffd'))) return 'the text is not UTF-8; save the file as UTF-8'
  if (kind === 'forbid') return errorInRestriction(fields)
  if (kind === 'g') {
    if (shape?.hasRoles === false) return 'the model has no [role_definition], so this line has no effect'
    return fields.length === 2 ? null : 'expected `g, USER, ROLE`'
  }
  return shape === null ? errorInOwnRule(fields) : errorInCustomRule(fields, shape)
}

function errorInRestriction([subject, operation, ...rest]: readonly string[]): string | null {
  if (operation === undefined || rest.length > 0) return 'expected `forbid, USER OR ROLE, OPERATION`'
  if (subject !== '*' && subject!.includes('*'))
    return `invalid subject "${subject}": expected a user, a role or *`
  if (restrictions.some(each => each === operation)) return null
  return `invalid operation "${operation}": expected one of ${restrictions.join(', ')}`
}

function errorInCustomRule(fields: readonly string[], shape: PolicyShape): string | null {
  if (fields.length !== shape.fields.length) return `the model expects \`p, ${shape.fields.join(', ')}\``
  // Casbin ignores a rule with any other effect, so `Deny` would deny nothing.
  const effect = fields[shape.fields.indexOf('eft')] ?? 'allow'
  return effect === 'allow' || effect === 'deny' ? null : `invalid effect "${effect}": expected allow or deny`
}

function errorInOwnRule(fields: readonly string[]): string | null {
  if (fields.length !== 3) return 'expected `p, USER OR ROLE, OBJECT, ACTION`'
  const [, object, action] = fields as [string, string, string]
  if (!actions.some(each => each === action))
    return `invalid action "${action}": expected one of ${actions.join(', ')}`
  const isNamed = objectKinds.some(
    kind => kind !== 'cluster' && object.startsWith(`${kind}:`) && object.length > kind.length + 1,
  )
  if (isNamed || /^key@(?:[1-9]|1[0-5]|\*):./s.test(object) || object === '*' || object === 'cluster')
    return null
  return `invalid object "${object}": expected key:PATTERN, key@N:PATTERN (N is 1 to 15, or *), stream:NAME, geo:NAMESPACE, channel:NAME, cluster or *`
}
