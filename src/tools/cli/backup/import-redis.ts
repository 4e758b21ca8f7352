/** `import redis://HOST`: copies the keys of a running Redis, with their types and expiry times. */

import type { RedisEndpoint } from '../../../backup/import/redis/connection.ts'
import { ScanOnce, type Start } from '../../../backup/import/redis/scan-once.ts'
import { RedisSource } from '../../../backup/import/redis/source.ts'
import { Filter } from '../../../backup/restore/filter.ts'
import type { KeyOutcome } from '../../../backup/restore/key-writer.ts'
import { databaseCount } from '../../../base/api/databases.ts'
import { hasCode } from '../../../base/errors.ts'
import { type Nodes, parseDatabase } from '../core/connection.ts'
import { countText, printResult } from '../core/print.ts'
import { shellError } from '../core/remote-error.ts'
import { exitCodes, type Input, type Shell, UsageError } from '../core/shell.ts'
import { sourceTlsOf } from '../core/tls.ts'
import { integerOf } from '../streams/streams.ts'
import { Driver, isComplete, leftOutJson, mayNotWrite, type Omissions, omissionsText } from './copy-driver.ts'
import { destinationOf, followOrCompare, type SourceContext } from './import-follow.ts'
import { reportMatches } from './matches.ts'
import { choiceOf, type Selected } from './selection.ts'

const scheme = /^(redis|valkey)(s?):\/\//i
const portDefault = 6379

export const isRedisUrl = (source: string | undefined): source is string =>
  source !== undefined && scheme.test(source)

type Counts = Record<KeyOutcome, number>

interface RedisImport extends Omissions {
  readonly counts: Counts
  /** Key counts of the source's other databases. */
  readonly others: ReadonlyMap<number, number>
}

/** The import of one database of the source. */
interface Imported {
  readonly database: number
  readonly source: RedisImport
}

/** An import of all databases skips one for these reasons, and copies the others. */
const skippable: readonly string[] = ['LEVEL_TOO_LOW', 'DENIED']

export function importRedis(url: string, nodes: Nodes, input: Input, shell: Shell): Promise<number> {
  const endpoint = endpointOf(url, input, shell)
  return importServer(endpoint, databaseChoiceOf(url, input), nodes, input, shell)
}

/** Throws UsageError. */
function keyChoiceOf(input: Input): Selected {
  if (input.options.stream !== undefined)
    throw new UsageError(['--stream does not apply to Redis, whose streams are keys; use --prefix'])
  return choiceOf(input)
}

const hasDatabase = (url: string) => /\d/.test(new URL(url).pathname)

/** Which databases of the source an import copies. */
export interface DatabaseChoice {
  /** Every database is imported into the one with the same number. */
  readonly isAll: boolean
  /** Whether the user has chosen to leave out this database. Leaving out any other is a failure. */
  readonly isExcluded: (database: number) => boolean
}

/** `url` is null for a file. Throws UsageError. */
export function databaseChoiceOf(url: string | null, { options }: Input): DatabaseChoice {
  const isNamed = url !== null && hasDatabase(url)
  const isAll = options.database === undefined && !isNamed
  const excluded = [options['exclude-database'] ?? []]
    .flat()
    .map(each => integerOf(each, '--exclude-database', 0, 2 ** 31))
  const copied = isNamed ? Number(new URL(url).pathname.slice(1)) : 0
  if (!isAll && excluded.includes(copied))
    throw new UsageError([`--exclude-database ${copied} excludes the only database that would be copied`])
  // With a prefix, --database moves one application's keys, and nothing else is expected.
  const isOnlyOne = isNamed || (url !== null && !isAll && options.prefix !== undefined)
  return { isAll, isExcluded: database => excluded.includes(database) || (isOnlyOne && database !== copied) }
}

export function followOrCompareRedis(url: string, input: Input, shell: Shell): Promise<number> {
  const endpoint = endpointOf(url, input, shell)
  keyChoiceOf(input)
  const into = parseDatabase(String(input.options.database ?? 0), '--database')
  const { isAll, isExcluded } = databaseChoiceOf(url, input)
  const source = new RedisSource(endpoint, isAll ? null : into, isExcluded)
  const named = input.options.continue
  if (named !== undefined && !isRedisUrl(String(named)))
    throw new UsageError(['--continue: expected the URL of the earlier import, such as redis://HOST:6379'])
  const continued = named === undefined ? null : source.nameAt(endpointOf(String(named), input, shell))
  const checked = async ({ filter, log }: SourceContext) => {
    if (input.options.follow !== true) return source
    await source.check()
    for (const text of source.remarks(filter.isAll).failures) log(`warning: the import will lack ${text}`)
    return source
  }
  return followOrCompare(input, shell, checked, continued)
}

/**
 * Returns the exit status, which is 1 if some keys could not be imported. The cursors of the databases after 0
 * have the form `DATABASE/CURSOR`. A printed cursor ends with `@` and the stamp of the first run.
 */
export async function importServer(
  endpoint: RedisEndpoint,
  { isAll, isExcluded }: DatabaseChoice,
  nodes: Nodes,
  input: Input,
  shell: Shell,
): Promise<number> {
  const { database: into, 'from-cursor': given } = input.options
  const choice = keyChoiceOf(input)
  // The first database is always scanned, because its server reports the others. Only a selection consults its filter.
  const filter = new Filter(
    isAll && isExcluded(0)
      ? { ...choice, hasKeys: choice.prefixes.length === 0, skippedDatabases: [0] }
      : choice,
  )
  if (given !== undefined) choice.matches.skipKeys()
  const isFile = endpoint.local !== undefined
  const [from = null, stamp] = given === undefined ? [] : String(given).split('@')
  const origin: Start = { stamp }
  const resumed = isAll ? /^(\d+)\/(.+)$/.exec(from ?? '') : null
  const copy = (database: number, cursor: string | null) =>
    importDatabase(
      { ...endpoint, database },
      database,
      cursor === 'start' ? null : cursor,
      `${database}/`,
      origin,
      filter,
      nodes,
      input,
      shell,
    )
  const start = resumed === null ? endpoint.database : parseDatabase(resumed[1]!, '--from-cursor')
  const first =
    resumed === null
      ? await importDatabase(
          endpoint,
          parseDatabase(String(into ?? 0), '--database'),
          from,
          '',
          origin,
          filter,
          nodes,
          input,
          shell,
        )
      : await copy(start, resumed[2]!)
  const more: Imported[] = []
  const skipped = new Map<number, string>()
  const wanted = [...first.others.keys()].filter(each => !isExcluded(each))
  for (const database of isAll ? wanted.filter(each => each > start) : []) {
    if (database >= databaseCount) {
      const url = isFile
        ? `load the file into a Redis and import redis://HOST/${database}`
        : 'import this URL'
      skipped.set(database, `the last database is ${databaseCount - 1}; ${url} with --database`)
      continue
    }
    try {
      const source = await copy(database, null)
      const { keys, kept } = source.counts
      if (keys + kept === 0 && source.leftOut.size === 1 && source.leftOut.has(mayNotWrite))
        skipped.set(database, "the destination's user may not write any of these keys")
      else more.push({ database, source })
    } catch (error) {
      const cause = shellError(error, shell.signal)
      if (!hasCode(cause) || !skippable.includes(cause.code)) throw error
      skipped.set(database, cause.message)
    }
  }
  if (!isAll) for (const database of wanted) skipped.set(database, '--database copies only database 0')
  report({ database: start, source: first }, more, skipped, endpoint, input, shell)
  if (!isAll && into === undefined && endpoint.database !== 0 && endpoint.database < databaseCount)
    shell.stderr.write(
      `The keys are in database 0. To keep them in database ${endpoint.database}, use --database ${endpoint.database}.\n`,
    )
  const all = [first, ...more.map(({ source }) => source)]
  for (const database of skipped.keys())
    shell.stderr.write(`To accept leaving out database ${database}, add --exclude-database ${database}.\n`)
  // The databases share their server, and so what is said about it.
  const failures = [...new Set(all.flatMap(each => each.failures))]
  shell.stderr.write(omissionsText({ failures, notes: first.notes }))
  const status = all.every(isComplete) && skipped.size === 0 ? exitCodes.done : exitCodes.failed
  return reportMatches(choice.matches, shell.stderr, status)
}

/** `cursorPrefix` precedes the cursor that is printed after an interruption. */
async function importDatabase(
  endpoint: RedisEndpoint,
  into: number,
  from: string | null,
  cursorPrefix: string,
  origin: Start,
  filter: Filter,
  nodes: Nodes,
  input: Input,
  shell: Shell,
): Promise<RedisImport> {
  const destination = destinationOf(nodes, null, input.options.overwrite === true ? 'replace' : 'new')
  await destination.targetOf(into)
  const source = new ScanOnce(endpoint, into, origin)
  const isDryRun = input.options['dry-run'] === true
  const copy = { subcommand: 'import', source, scan: source, filter, destination, isDryRun } as const
  const isQuiet = endpoint.local !== undefined || (cursorPrefix !== '' && from === null)
  const driver = new Driver({ ...copy, isQuiet }, nodes, shell)
  const { follower } = driver
  const omissions = await driver.run(from).catch(error => {
    const next = source.isResumable ? (follower.backlog.complete?.position ?? null) : null
    const position = cursorPrefix === '' ? next : cursorPrefix + (next ?? 'start')
    const cursor = position && origin.stamp ? `${position}@${origin.stamp}` : position
    // A cursor is valid only for one process, and the temporary server of an RDB file exits with this command.
    if (cursor !== null && endpoint.local === undefined && !isDryRun)
      shell.stderr.write(
        `Everything before cursor ${cursor} is written. Resume with --from-cursor ${cursor}\n`,
      )
    throw error
  })
  const { written: keys, kept, expired } = follower.progress
  return { ...omissions, counts: { keys, kept, expired }, others: source.servers[0]!.others }
}

/** The first line has the total. In JSON that is `total`, because the released top-level counts cover only the first database. */
function report(
  { database: firstDatabase, source: first }: Imported,
  more: readonly Imported[],
  skipped: ReadonlyMap<number, string>,
  endpoint: RedisEndpoint,
  input: Input,
  shell: Shell,
): void {
  const sumOf = (outcome: keyof Counts) =>
    more.reduce((sum, { source }) => sum + source.counts[outcome], first.counts[outcome])
  const total = { keys: sumOf('keys'), kept: sumOf('kept'), expired: sumOf('expired') }
  const json = {
    ...jsonOfImport(first),
    total,
    other_databases: Array.from(first.others, ([database, keys]) => ({ database, keys })),
    ...(more.length === 0
      ? {}
      : { imported_databases: more.map(({ database, source }) => ({ database, ...jsonOfImport(source) })) }),
  }
  const verb = input.options['dry-run'] === true ? 'would import' : 'imported'
  printResult(input, shell, json, `${verb}: ${countsText(total)}`)
  if (more.length > 0)
    shell.stderr.write(`  ${verb} into database ${firstDatabase}: ${countsText(first.counts)}\n`)
  shell.stderr.write(omissionsText({ leftOut: first.leftOut }))
  for (const [database, keys] of first.others) {
    const url = endpoint.local === undefined ? `: redis://${endpoint.host}:${endpoint.port}/${database}` : ''
    shell.stderr.write(`database ${database} has ${countText(keys, 'key')}${url}\n`)
    const source = more.find(each => each.database === database)?.source
    if (source !== undefined)
      shell.stderr.write(
        `  ${verb} into database ${database}: ${countsText(source.counts)}\n${omissionsText({ leftOut: source.leftOut }, '  not imported')}`,
      )
    if (skipped.has(database)) shell.stderr.write(`  not imported: ${skipped.get(database)}\n`)
  }
}

const jsonOfImport = (each: RedisImport) => ({ ...each.counts, left_out: leftOutJson(each) })

function countsText({ keys, kept: retained, expired }: Counts): string {
  const existed = retained === 1 ? 'already existed and was kept' : 'already existed and were kept'
  const retainedText = retained > 0 ? `; ${countText(retained, 'key')} ${existed}` : ''
  return `${countText(keys, 'key')}${retainedText}${expired > 0 ? `; ${expired} had expired` : ''}`
}

/** Throws UsageError. The message omits the URL, which may contain a password. */
export function endpointOf(text: string, input: Input, { env }: Pick<Shell, 'env'>): RedisEndpoint {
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
