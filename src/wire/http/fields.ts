/** Rejects parts of a request that no route reads, if ignoring them could silently change the request's effect. */
import { invalid, type RoundhouseError } from '../../base/errors.ts'
import { nearest } from '../../base/lib/nearest.ts'
import type { IncomingRequest } from './exchange.ts'

const nameCharsMax = 100
const ignoredBodyBytesMax = 64 * 1024
/** What other routes and other stores call their options. */
// biome-ignore format: a list of names
const optionNames = ['database', 'db', 'shard', 'partition', 'partitions', 'stream', 'key', 'ttl', 'ex', 'px', 'nx', 'expires']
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
export function isLikeOption(name: string, known: readonly string[]): boolean {
  const lower = name.toLowerCase()
  const letters = lower.replaceAll(/[-_.]/g, '')
  const isSynonym = known.some(each => synonyms.get(each)?.test(letters))
  return isSynonym || optionNames.includes(lower) || nearest(lower, known) !== null
}

export function unknownField(name: string, where: string, accepted: string): RoundhouseError {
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

/** Returns undefined if the body is not JSON. */
export function jsonOfBody(body: Buffer): unknown {
  try {
    return JSON.parse(body.toString())
  } catch {
    return undefined
  }
}

/** `known` has the route's parameters. A read without any has nothing to misspell, and monitoring tools add their own. */
export function checkQuery({ query }: IncomingRequest, isRead: boolean, known: object = {}): void {
  for (const [name, value] of query) {
    if (Object.hasOwn(known, name)) {
      if (isRead || value === query.get(name)) continue
      throw invalid(`query parameter "${name}"`, 'one value')
    }
    const names = Object.keys(known)
    if ((isRead && names.length === 0) || !isLikeOption(name, names)) continue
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

/** For a write that takes no body: its parameters must not be there by mistake. */
export async function checkNoBody(request: IncomingRequest, known: object = {}): Promise<void> {
  const body = await request.body(ignoredBodyBytesMax)
  const given = jsonOfBody(body) ?? formBeyondQuery(body, request.query)
  const names = typeof given === 'object' ? Object.keys(given ?? {}) : []
  const name = names.find(each => isLikeOption(each, Object.keys(known)))
  if (name !== undefined)
    throw unknownField(name, 'the body', 'no body, because this route reads only its path and query')
}

/** The fields of a form, as `curl -d name=value` sends it, except those that only repeat the query. */
function formBeyondQuery(body: Buffer, query: URLSearchParams): object {
  const fields = [...new URLSearchParams(body.toString())]
  return Object.fromEntries(fields.filter(([name, value]) => value !== '' && value !== query.get(name)))
}
