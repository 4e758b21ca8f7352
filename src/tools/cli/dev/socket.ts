/**
 * The protocol between `dev add-node` and a running `dev start`: one JSON object per line over a Unix socket in the
 * data directory. The socket also keeps a second `dev start` from using the same data. A socket file without a listener
 * was left by a killed supervisor and is taken over. If two starts do that simultaneously, the nodes' ports and locks
 * stop the second.
 *
 *   → {"kind":"who"}       ← {"kind":"who","pid":123}
 *   → {"kind":"add-node"}  ← {"kind":"progress","text":"…"} …  ← {"kind":"added","node":"node4","address":"…"}
 *                                                        or  ← {"kind":"failed","why":"…"}
 */

import { createHash } from 'node:crypto'
import { once } from 'node:events'
import { rmSync } from 'node:fs'
import { createConnection, createServer, type Server, type Socket } from 'node:net'
import { tmpdir } from 'node:os'
import { join, relative, resolve } from 'node:path'
import { textLinesOf } from '../../../base/lib/saved-text.ts'

export type SupervisorRequest = { readonly kind: 'who' } | { readonly kind: 'add-node' }

export type SupervisorResponse =
  | { readonly kind: 'who'; readonly pid: number }
  | { readonly kind: 'progress'; readonly text: string }
  /** `reach` holds the options that a subcommand needs to reach the cluster.  */
  | { readonly kind: 'added'; readonly node: string; readonly address: string; readonly reach: string }
  | { readonly kind: 'failed'; readonly why: string }

/** The path in sockaddr_un is limited to 108 bytes on Linux and 104 on macOS, including the final NUL. */
const pathBytesMax = 100
const identifyMsMax = 2_000
const lineBytesMax = 64 * 1024

/** `DATA/dev.sock`. If that path is too long for a socket, a name derived from it in the temporary directory. */
export function socketPath(dataDir: string): string {
  const absolute = join(resolve(dataDir), 'dev.sock')
  const fits = [absolute, relative(process.cwd(), absolute)].find(
    path => Buffer.byteLength(path) <= pathBytesMax,
  )
  const digest = createHash('sha256').update(absolute).digest('hex').slice(0, 24)
  return fits ?? join(tmpdir(), `roundhouse-${digest}.sock`)
}

/** Sends a request and waits for the final response. Returns null if no supervisor is listening. */
export async function sendRequest(
  path: string,
  request: SupervisorRequest,
  onProgress: (text: string) => void,
  signal?: AbortSignal,
): Promise<SupervisorResponse | null> {
  const socket = createConnection({ path, ...(signal && { signal }) })
  if (request.kind === 'who') socket.setTimeout(identifyMsMax, () => socket.destroy(new Error('no response')))
  socket.write(`${JSON.stringify(request)}\n`)
  try {
    for await (const line of textLinesOf(socket, lineBytesMax)) {
      const response: SupervisorResponse = JSON.parse(line)
      if (response.kind !== 'progress') return response
      onProgress(response.text)
    }
  } catch (error) {
    if (['ENOENT', 'ECONNREFUSED', 'ENOTSOCK'].includes((error as NodeJS.ErrnoException).code ?? ''))
      return null
    throw error
  }
  throw new Error('npm start exited before it responded')
}

export type SupervisorHandler = (
  request: SupervisorRequest,
  respond: (response: SupervisorResponse) => void,
) => void

/** Starts listening, or returns the PID of the supervisor that already is. */
export async function listen(
  path: string,
  handle: SupervisorHandler,
): Promise<Server | { readonly pid: number }> {
  const other = await sendRequest(path, { kind: 'who' }, () => {})
  if (other?.kind === 'who') return { pid: other.pid }
  rmSync(path, { force: true })
  // A client may disconnect at any time. Its request still completes.
  const server = createServer(socket => void converse(socket, handle).catch(() => {}))
  await once(server.listen(path), 'listening')
  return server
}

async function converse(socket: Socket, handle: SupervisorHandler): Promise<void> {
  const respond = (message: SupervisorResponse) => {
    if (socket.writable) socket.write(`${JSON.stringify(message)}\n`)
  }
  socket.on('error', () => {})
  for await (const line of textLinesOf(socket, lineBytesMax)) handle(JSON.parse(line), respond)
}
