/**
 * Serves an RDB file from a temporary Redis or Valkey process. The format has dozens of encodings and gains more with each
 * version, so only the servers that define it can read it reliably.
 */
import { type ChildProcess, spawn } from 'node:child_process'
import { createWriteStream, rmSync } from 'node:fs'
import { symlink } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { createInterface } from 'node:readline'
import { pipeline } from 'node:stream/promises'
import { importError } from '../../../base/errors.ts'
import { isOutOfSpace } from '../../format/new-file.ts'
import { createTemporaryDirectory } from '../../temporary-directory.ts'
import type { RedisEndpoint } from './connection.ts'
import { startWatchdog } from './watchdog.ts'

export interface RdbFile {
  /** The name of the file in messages. */
  readonly name: string
  /** The absolute path of an uncompressed file, or content to be copied to the temporary directory. */
  readonly data: string | AsyncIterable<Buffer>
}

/** Neither program reads the other's newest formats, so both are tried. */
const programs = ['redis-server', 'valkey-server']
/** A server rejects a file with a database beyond its own count, which is 16 by default. */
const databasesMax = 1_024
/** macOS has the lowest limit, 104 bytes with the final NUL. */
const socketPathBytesMax = 103
const logLinesMax = 50
const reasonLinesMax = 4

/**
 * Calls `use` while a server has the file loaded. The server has no TCP port, only a socket in a directory that is
 * closed to other users, and it never saves. Throws IMPORT if no program on `path` can load the file.
 */
export async function withRdbServer<T>(
  file: RdbFile,
  { path, signal }: { readonly path: string | undefined; readonly signal: AbortSignal },
  use: (endpoint: RedisEndpoint) => Promise<T>,
): Promise<T> {
  const directory = await createTemporaryDirectory('rdb')
  const socket = join(directory, 'socket')
  const rejection = (why: string) => importError(file.name, why)
  const watchdog = startWatchdog(directory)
  let server: ChildProcess | undefined
  const cleanUp = () => {
    server?.kill('SIGKILL')
    watchdog.stop()
    rmSync(directory, { recursive: true, force: true })
  }
  // A second Ctrl-C exits without running `finally`.
  process.once('exit', cleanUp)
  try {
    if (Buffer.byteLength(socket) > socketPathBytesMax)
      throw rejection(`the path of TMPDIR is too long for a socket (${socket}); set TMPDIR to a shorter one`)
    const dump = join(directory, 'dump.rdb')
    if (typeof file.data === 'string') await symlink(file.data, dump)
    else
      await pipeline(file.data, createWriteStream(dump), { signal }).catch((error: Error) => {
        throw isOutOfSpace(error)
          ? rejection(`there is no space for a copy in ${tmpdir()}; set TMPDIR to a larger disk`)
          : error
      })
    const settings = { port: 0, unixsocket: socket, dir: directory, save: '', databases: databasesMax }
    const flags = Object.entries(settings).flatMap(([name, value]) => [`--${name}`, String(value)])
    const failures: string[] = []
    for (const program of programs) {
      server = spawn(program, flags, {
        // Redis does not start with a locale that is not installed. It needs one only to sort.
        env: { ...process.env, PATH: path, LC_ALL: 'C' },
        signal,
        killSignal: 'SIGKILL',
        stdio: ['ignore', 'pipe', 'pipe'],
      })
      watchdog.watch(server)
      const outcome = await waitUntilLoaded(server)
      signal.throwIfAborted()
      if (outcome.kind === 'failed') failures.push(`${program} cannot load it: ${outcome.reason}`)
      if (outcome.kind !== 'ready') continue
      const local = { path: socket, name: `the ${program} that serves ${file.name}` }
      return await use({ host: '', port: 0, local, database: 0, user: null, password: null, tls: null })
    }
    throw rejection(adviceFor(failures))
  } finally {
    process.off('exit', cleanUp)
    cleanUp()
  }
}

type Outcome = { readonly kind: 'ready' | 'missing' } | { readonly kind: 'failed'; readonly reason: string }

/** The wait has no timeout, because a large file takes minutes to load. */
function waitUntilLoaded(server: ChildProcess): Promise<Outcome> {
  return new Promise(resolve => {
    const log: string[] = []
    for (const input of [server.stdout!, server.stderr!])
      createInterface({ input }).on('line', line => {
        if (/ready to accept connections/i.test(line)) resolve({ kind: 'ready' })
        if (line.trim() !== '' && log.length < logLinesMax) log.push(line)
      })
    server.on('error', ({ code, message }: NodeJS.ErrnoException) =>
      resolve(code === 'ENOENT' ? { kind: 'missing' } : { kind: 'failed', reason: message }),
    )
    server.on('close', (status, signal) => {
      const killed = signal === 'SIGKILL' ? 'it was killed, possibly for lack of memory' : ''
      resolve({ kind: 'failed', reason: killed || reasonIn(log) || `it exited with ${status ?? signal}` })
    })
  })
}

/** Returns the log's warnings, which follow a `#`, without those that a healthy start also prints. */
function reasonIn(log: readonly string[]): string {
  const warnings = log
    .flatMap(line => /^\d+:\w .*? # (.*)/.exec(line)?.[1] ?? [])
    .filter(text => !/^(warning|oO0|Redis version=|Configuration loaded|Server initialized)/i.test(text))
  return (warnings.length > 0 ? warnings : log).slice(0, reasonLinesMax).join('; ')
}

function adviceFor(failures: readonly string[]): string {
  const otherwise = 'or load the file into a Redis elsewhere and import redis://HOST:PORT'
  if (failures.length === 0)
    return (
      'it is an RDB file, and reading it needs redis-server or valkey-server on the PATH; install one ' +
      `(apt install redis-server, brew install redis) and run this command again, ${otherwise}`
    )
  return [
    ...failures,
    `Unless the file is damaged, it needs the server and modules that wrote it, in the same or a later version. Put that server on the PATH, ${otherwise}`,
  ].join('\n')
}
