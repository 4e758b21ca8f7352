/** Rejects parts of a request that no route reads, if ignoring them could silently change the request's effect. */
import { unescape as decodePath } from 'node:querystring'
import { invalid, type RoundhouseError } from '../../base/errors.ts'
import { nearest } from '../../base/lib/nearest.ts'
import { parseDuration, parseSize } from '../../base/lib/units.ts'
import type { IncomingRequest } from './exchange.ts'
import { decodedJson } from './json-body.ts'

const nameCharsMax = 100
const ignoredBodyBytesMax = 64 * 1024
/** Options that say how to store a value, and so mean nothing to a DELETE. */
const storingNames = ['ttl', 'ex', 'px', 'nx', 'expires']
/** What other routes and other stores call their options. */
const optionNames = ['database', 'db', 'shard', 'partition', 'partitions', 'stream', 'key', ...storingNames]
const pathNames: Readonly<Record<string, string>> = { '*': 'key', ':name': 'stream' }
/** Parameters whose value is a name, which has only one spelling. */
const nameParameters = ['key', 'stream', 'node', 'to']
const aliases: Readonly<Record<string, string>> = { db: 'database', ttl: 'ex' }
/** The values that a route uses if its query has no other. */
const defaults: Readonly<Record<string, string>> = { database: '0', partitions: '1' }
/** What responses, Redis and Kafka call a parameter, without separators. Ignoring one would apply half of a setting. */
const synonyms: ReadonlyMap<string, RegExp> = new Map([
  ['max_size', /^(max)?(bytes|memory|size)(limit)?$|^limit$/],
  ['eviction', /^(eviction|maxmemory)?policy$|^evict$/],
  ['retention', /^(log)?retention|^max(age|bytes|size)$/],
  ['compact_after', /^compact|^cleanuppolicy$/],
  ['compression', /^compress/],
  ['partitions', /^numpartitions$|^partitioncount$/],
])

/**
 * Whether the caller probably expects an unknown name to have an effect. Any other is ignored as in every release, because
 * programs add their own, such as `request_id`.
 */
function isLikeOption(name: string, known: readonly string[]): boolean {
  const lower = name.toLowerCase()
  const hasSynonym = known.some(each => isSynonym(name, each))
  return hasSynonym || optionNames.includes(lower) || nearest(lower, known) !== null
}

const isSynonym = (name: string, parameter: string) =>
  synonyms.get(parameter)?.test(name.toLowerCase().replaceAll(/[-_.]/g, '')) === true

function unknownField(name: string, where: string, accepted: string): RoundhouseError {
  return invalid(`field ${JSON.stringify(name.slice(0, nameCharsMax))} in ${where}`, accepted)
}

/** Returns the fields of a JSON object, and none for any other value. Throws if one is neither `known` nor `tolerated`. */
export function fieldsOf(
  given: unknown,
  known: readonly string[],
  where: string,
  tolerated: readonly string[] = [],
): Readonly<Record<string, unknown>> {
  if (typeof given !== 'object' || given === null || Array.isArray(given)) return {}
  for (const name in given)
    if (!known.includes(name) && !tolerated.includes(name))
      throw unknownField(name, where, `only ${known.join(', ')}`)
  return given as Record<string, unknown>
}

/** A route, and the matches of its path's `:name` and `*`, still percent-encoded. */
export interface Target {
  readonly route: {
    readonly method: string
    readonly path: string
    readonly query?: object
    readonly binary?: readonly string[]
  }
  readonly parts: readonly string[]
}

/** A read without any parameter has nothing to misspell, and monitoring tools add their own. */
export function checkQuery({ query }: IncomingRequest, target: Target): void {
  const { method, query: known = {}, binary = [] } = target.route
  const isRead = method === 'GET'
  for (const name in known) {
    if (query.isText(name)) continue
    if (!binary.includes(name)) throw invalid(`query parameter "${name}"`, 'UTF-8')
    // As text, different values would look alike below.
    const [first, ...others] = query.bytesOf(name)
    if (!isRead && others.some(each => !each.equals(first!)))
      throw invalid(`query parameter "${name}"`, 'one value')
  }
  for (const [name, value] of query) {
    if (Object.hasOwn(known, name)) {
      if (isRead || isSame(name, value, query.get(name)!)) continue
      throw invalid(`query parameter "${name}"`, 'one value')
    }
    const names = Object.keys(known)
    if ((isRead && names.length === 0) || !isLikeOption(name, names)) continue
    if (isRedundant(name, value, query, target)) continue
    throw invalid(
      `query parameter ${JSON.stringify(name.slice(0, nameCharsMax))}`,
      names.length === 0 ? 'none' : `only ${names.join(', ')}`,
    )
  }
}

/** Whether the headers announce a body. An HTTP/2 client that sends none may leave its stream open. */
export function hasBody(request: IncomingRequest): boolean {
  const length = request.header('content-length')
  if (length !== undefined) return length !== '0'
  return (request.header('transfer-encoding') ?? request.header('content-type')) !== undefined
}

/** For a write that takes no body: its parameters must not be there by mistake, as JSON or as the form of `curl -d`. */
export async function checkNoBody(request: IncomingRequest, target: Target): Promise<void> {
  const body = await request.body(ignoredBodyBytesMax)
  const json: unknown = await decodedJson(request, body)
    .then(text => JSON.parse(text.toString()))
    .catch(() => undefined)
  const fields: [string, unknown][] =
    json === undefined
      ? [...new URLSearchParams(body.toString())].filter(([, value]) => value !== '')
      : Object.entries(typeof json === 'object' ? (json ?? {}) : {})
  const known = Object.keys(target.route.query ?? {})
  for (const [name, value] of fields)
    if (isLikeOption(name, known) && !isRedundant(name, String(value), request.query, target))
      throw unknownField(name, 'the body', 'no body, because this route reads only its path and query')
}

/** Whether the request has the effect that the field asks for, although the route does not read it. */
function isRedundant(name: string, value: string, query: URLSearchParams, { route, parts }: Target): boolean {
  const lower = name.toLowerCase()
  if (route.method === 'DELETE' && storingNames.includes(lower)) return true
  const used = new Map<string, string>()
  for (const each in route.query) {
    const given = query.get(each) ?? defaults[each]
    if (given !== undefined) used.set(each, given)
  }
  for (const [i, each] of (route.path.match(/:\w+|\*/g) ?? []).entries())
    used.set(pathNames[each] ?? each.slice(1), decodePath(parts[i]!))
  const meant = aliases[lower] ?? lower
  return [...used].some(([each, given]) => {
    // The synonyms of `retention` include those of `retention_bytes`.
    const isMeant = each === meant || isSynonym(name, each.replace(/_bytes$/, ''))
    return isMeant && isSame(each, given, value)
  })
}

/** Accepts different spellings of an amount or of a flag that is set, such as `1d` and `24h`. */
function isSame(parameter: string, a: string, b: string): boolean {
  if (nameParameters.includes(parameter)) return a === b
  const [first, second] = [a, b].map(text => {
    const lower = text.toLowerCase()
    return [['', '1', 'true', 'yes', 'on'].includes(lower) || lower, parseDuration(text), parseSize(text)]
  })
  return first!.some(each => each !== undefined && second!.includes(each))
}
