/** `import dump.rdb`: loads the file into a temporary server and copies the keys from there. */
import { realpath, stat } from 'node:fs/promises'
import { RedisConnection, type RedisEndpoint } from '../../../backup/import/redis/connection.ts'
import type { RecognizedFile } from '../../../backup/import/redis/rdb-file.ts'
import { withRdbServer } from '../../../backup/import/redis/rdb-server.ts'
import { fieldOf } from '../../../backup/import/redis/servers.ts'
import type { Nodes } from '../core/connection.ts'
import { countText } from '../core/print.ts'
import { type Input, type Shell, UsageError } from '../core/shell.ts'
import { databaseChoiceOf, importServer } from './import-redis.ts'

/** Returns the exit status, which is 1 if some keys could not be imported. */
export async function importRdb(
  file: RecognizedFile,
  nodes: Nodes,
  input: Input,
  shell: Shell,
): Promise<number> {
  if (input.options['from-line'] !== undefined)
    throw new UsageError(['--from-line does not apply to an RDB file'])
  const databases = databaseChoiceOf(null, input)
  // Loading can take minutes, so check first that the cluster responds.
  await nodes.connected()
  const [source = '-'] = input.positionals
  const path = source === '-' || file.isCompressed ? null : await regularFileAt(source)
  if (path !== null) await file.content[Symbol.asyncIterator]().return?.()
  const name = source === '-' ? 'standard input' : source
  const options = { path: shell.env.PATH, signal: shell.signal }
  if (shell.stderr.isTerminal) shell.stderr.write(`loading ${name} into a temporary server\n`)
  return await withRdbServer({ name, data: path ?? file.content }, options, async endpoint => {
    const notes = await notesOn(endpoint, shell.signal)
    const status = await importServer(endpoint, databases, nodes, input, shell)
    shell.stderr.write(notes)
    return status
  })
}

/** Returns null for a pipe, which the server could not read again. */
async function regularFileAt(source: string): Promise<string | null> {
  const path = await realpath(source).catch(() => null)
  return path !== null && (await stat(path)).isFile() ? path : null
}

/** Counts the expired keys of the file. Servers before Redis 7 do not report them. */
async function notesOn(endpoint: RedisEndpoint, signal: AbortSignal): Promise<string> {
  const connection = await RedisConnection.open(endpoint, signal)
  const info = String(await connection.sendOne('INFO').finally(() => connection.close()))
  const expired = Number(fieldOf(info, 'rdb_last_load_keys_expired') ?? 0)
  return expired > 0 ? `${countText(expired, 'key')} in the file had expired\n` : ''
}
