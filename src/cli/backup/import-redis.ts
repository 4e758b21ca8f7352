/** `import redis://HOST`: copies the keys of a running Redis, with their types and expiry times. */

import { jsonOf } from '../../api/json/bytes.ts'
import type { RedisEndpoint } from '../../backup/redis-import/connection.ts'
import { RedisImport } from '../../backup/redis-import/import.ts'
import type { Nodes } from '../core/connection.ts'
import { countText, printResult, quoted, secondsText } from '../core/print.ts'
import { Progress } from '../core/progress.ts'
import { exitCodes, type Input, interrupted, type Shell, UsageError } from '../core/shell.ts'
import { sourceTlsOf } from '../core/tls.ts'
import { stagingOf, targetOf } from './restore.ts'

const scheme = /^(redis|valkey)(s?):\/\//i
const portDefault = 6379

export const isRedisUrl = (source: string | undefined): source is string =>
  source !== undefined && scheme.test(source)

/** Returns the exit status, which is 1 if some keys could not be imported. */
export async function importRedis(url: string, nodes: Nodes, input: Input, shell: Shell): Promise<number> {
  const { overwrite, 'from-cursor': from } = input.options
  const place = placeOf(url, input, shell)
  const client = await nodes.connected()
  const target = {
    ...targetOf(nodes, client),
    staging: stagingOf(client),
    countOf: async (names: readonly Buffer[]) => Number(await client.run('EXISTS', ...names)),
  }
  const progress = new Progress(shell.stderr, 'import', 'keys')
  const startedMs = performance.now()
  let first: number | null = null
  const source = new RedisImport(target, {
    existing: overwrite === true ? 'replace' : 'new',
    from: from === undefined ? null : String(from),
    signal: shell.signal,
    onProgress: (done, total) => {
      first ??= done
      if (!shell.stderr.isTerminal) return
      const perSecond = ((done - first) * 1_000) / (performance.now() - startedMs)
      const left = perSecond > 0 ? `, ${secondsText((total - done) / perSecond)} left` : ''
      progress.show({ done, total, detail: `${Math.round(perSecond)}/s${left}` })
    },
  })
  try {
    await source.run(place)
  } catch (error) {
    progress.stop()
    if (source.next !== null)
      shell.stderr.write(
        `Everything before cursor ${source.next} is written. Resume with --from-cursor ${source.next}\n`,
      )
    throw shell.signal.aborted ? interrupted(shell.signal) : error
  }
  progress.stop()
  report(source, place, input, shell)
  return source.leftOut.size === 0 ? exitCodes.done : exitCodes.failed
}

function report(
  { counts, leftOut, others }: RedisImport,
  place: RedisEndpoint,
  input: Input,
  shell: Shell,
): void {
  const { keys, kept, expired } = counts
  const json = {
    ...counts,
    left_out: Array.from(leftOut, ([why, { keys, example }]) => ({ why, keys, example: jsonOf(example) })),
    other_databases: Array.from(others, ([database, keys]) => ({ database, keys })),
  }
  const subcommands = kept === 1 ? 'already existed and was kept' : 'already existed and were kept'
  const stayed = kept > 0 ? `; ${countText(kept, 'key')} ${subcommands}` : ''
  const over = expired > 0 ? `; ${expired} had expired` : ''
  printResult(input, shell, json, `imported: ${countText(keys, 'key')}${stayed}${over}`)
  for (const [why, { keys, example }] of leftOut)
    shell.stderr.write(
      `not imported: ${countText(keys, 'key')} ${why}, such as ${quoted(example.subarray(0, 100))}\n`,
    )
  for (const [database, keys] of others)
    shell.stderr.write(
      `database ${database} has ${countText(keys, 'key')}: redis://${place.host}:${place.port}/${database}\n`,
    )
}

/** Throws UsageError. The message omits the URL, which may contain a password. */
export function placeOf(text: string, input: Input, { env }: Pick<Shell, 'env'>): RedisEndpoint {
  const tls = sourceTlsOf(input)
  const isSecure = scheme.exec(text)![2] !== ''
  try {
    const url = new URL(text)
    const [user, password] = [url.username, url.password].map(decodeURIComponent) as [string, string]
    const given = password || env.ROUNDHOUSE_FROM_PASSWORD || env.REDISCLI_AUTH || ''
    // As in redis-cli, redis://SECRET@HOST gives only a password.
    const isPassword = given === '' && user !== ''
    const database = /^\/?(\d{0,5})$/.exec(url.pathname)
    if (database === null || url.search !== '' || url.hash !== '' || url.hostname === '')
      throw new TypeError()
    return {
      host: url.hostname.replace(/^\[(.*)\]$/, '$1'),
      port: url.port === '' ? portDefault : Number(url.port),
      database: Number(database[1]),
      user: isPassword ? null : user || env.ROUNDHOUSE_FROM_USER || null,
      password: isPassword ? user : given || null,
      tls: tls ?? (isSecure ? { chainPem: null, keyPem: null, caPem: null } : null),
    }
  } catch {
    throw new UsageError([
      'invalid Redis URL: expected redis://[USER:PASSWORD@]HOST[:PORT][/DATABASE], or rediss:// for TLS; percent-encode ' +
        'special characters in the password (%40 for @), or set ROUNDHOUSE_FROM_PASSWORD',
    ])
  }
}
