/** Requests to the node that serves the web UI. */
import { isDatabase } from '../../base/api/databases.ts'
import type { JsonBytes } from '../../base/api/json/bytes.ts'
import { viewHeader } from '../../base/api/slow-calls.ts'

export interface Problem {
  /** The HTTP status, or 0 if there was no response. */
  readonly status: number
  readonly message: string
}

/** Converts any thrown value. */
export function problemOf(error: unknown): Problem {
  if (error instanceof Failure) return error
  return { status: 0, message: error instanceof Error ? error.message : String(error) }
}

export class Failure extends Error implements Problem {
  readonly status: number
  readonly code: string

  constructor(status: number, code: string, message: string) {
    super(message)
    this.status = status
    this.code = code
  }
}

/** A denied request is not repeated soon: it would be denied and logged every time. */
export function isDenial(problem: Problem | null): boolean {
  return problem?.status === 401 || problem?.status === 403
}

/** Whether an edit was rejected because its key has changed. */
export function isConflict(problem: Problem): boolean {
  return problem instanceof Failure && problem.code === 'KEY_CHANGED'
}

/** Whether a command needs a feature level that the cluster has not reached. */
export function awaitsUpgrade(problem: Problem): boolean {
  return problem instanceof Failure && problem.code === 'LEVEL_TOO_LOW'
}

/** Whether an edit was rejected because it deletes data in bulk, and the user has not confirmed that. */
export function isUnconfirmed(error: unknown): boolean {
  return error instanceof Failure && error.code === 'UNCONFIRMED'
}

/**
 * Throws a Failure with the node's error message. A view passes a signal when it loads, so that loading stops when the view is closed. A
 * user's action has no signal, unless the user can cancel it.
 */
export async function call(
  path: string,
  options: RequestInit = {},
  isOfView = options.signal != null,
): Promise<Response> {
  const headers = new Headers(options.headers)
  if (isOfView) headers.set(viewHeader, '1')
  let response: Response
  try {
    response = await fetch(path, { ...options, headers })
  } catch (error) {
    if (options.signal?.aborted) throw error
    const doubt = isOfView ? '' : ' It may still have applied the request.'
    throw new Failure(0, 'UNREACHABLE', `The node is not responding.${doubt}`)
  }
  if (response.ok) return response
  const { error } = (await response.json().catch(() => ({}))) as {
    error?: { code: string; message: string }
  }
  throw new Failure(
    response.status,
    error?.code ?? '',
    error?.message ?? `The node returned status ${response.status}.`,
  )
}

export async function get<Value>(path: string, signal?: AbortSignal): Promise<Value> {
  return (await call(path, signal === undefined ? {} : { signal })).json()
}

/** The same format as `roundhouse run -o json`. */
export interface Reply {
  readonly type: 'nil' | 'value' | 'success' | 'count' | 'list' | 'map' | 'nested'
  readonly reply: unknown
  readonly revision: number
  readonly cursor?: JsonBytes
}

/** The database that the page shows. It is in the query string, so every link within the page keeps it. */
export function selectedDatabase(): number {
  const database = Number(new URLSearchParams(location.search).get('database'))
  return isDatabase(database) ? database : 0
}

/** Posts JSON to a route that acts on the selected database. */
export async function post<Value>(
  path: string,
  body: unknown,
  signal?: AbortSignal,
  isOfView?: boolean,
): Promise<Value> {
  const database = selectedDatabase()
  const response = await call(
    database === 0 ? path : `${path}?database=${database}`,
    {
      method: 'POST',
      headers: { 'content-type': 'application/json' },
      body: JSON.stringify(body),
      signal: signal ?? null,
    },
    isOfView,
  )
  return parseExactly(await response.text()) as Value
}

/** An integer that a number would round becomes a string. */
function parseExactly(json: string): unknown {
  if (!/\d{16}/.test(json)) return JSON.parse(json)
  const isRounded = (token: string) => /^-?\d+$/.test(token) && !Number.isSafeInteger(Number(token))
  let isInString = false
  return JSON.parse(
    json.replace(/\\.|"|-?\d[\d.eE+-]*/g, token => {
      if (token === '"') isInString = !isInString
      return !isInString && isRounded(token) ? `"${token}"` : token
    }),
  )
}

export function run(command: readonly JsonBytes[], signal?: AbortSignal): Promise<Reply> {
  return post('/command', { command }, signal)
}
