/** Rejects the parts of a request that no route reads. Ignoring a misspelled one would silently change the request's effect. */
import { RoundhouseError } from '../../errors.ts'
import type { IncomingRequest } from './exchange.ts'

const nameCharsMax = 100
const ignoredBodyBytesMax = 64 * 1024
/** Browser libraries add this parameter to bypass caches. */
const cacheBuster = '_'

export function unknownField(name: string, where: string, accepted: string): RoundhouseError {
  const what = `field ${JSON.stringify(name.slice(0, nameCharsMax))} in ${where}`
  return new RoundhouseError('INVALID_ARGUMENT', { what, accepted })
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
  for (const name of query.keys()) {
    if (Object.hasOwn(known, name) || name === cacheBuster) continue
    const names = Object.keys(known)
    if (isRead && names.length === 0) return
    throw new RoundhouseError('INVALID_ARGUMENT', {
      what: `query parameter ${JSON.stringify(name.slice(0, nameCharsMax))}`,
      accepted: names.length === 0 ? 'none' : `only ${names.join(', ')}`,
    })
  }
}

/** Whether the headers announce a body. An HTTP/2 client that sends none may leave its stream open. */
export function hasBody(request: IncomingRequest): boolean {
  const length = request.header('content-length')
  if (length !== undefined) return length !== '0'
  return (request.header('transfer-encoding') ?? request.header('content-type')) !== undefined
}

/** For a write that takes no body. Some clients always send one, so it may be blank, `{}` or `null`. */
export async function checkNoBody(request: IncomingRequest): Promise<void> {
  const body = await request.body(ignoredBodyBytesMax)
  const given = jsonOfBody(body)
  const accepted = 'no body, because this route reads only its path and query'
  if (typeof given === 'object' && !Array.isArray(given)) {
    for (const name in given) throw unknownField(name, 'the body', accepted)
  } else if (body.toString().trim() !== '')
    throw new RoundhouseError('INVALID_ARGUMENT', { what: 'body', accepted })
}
