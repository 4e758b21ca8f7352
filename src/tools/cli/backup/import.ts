/** `import`: writes JSON lines (from `export`, a backup or another tool) or the data of a Redis, a Kafka or another cluster into a cluster. */

import { createReadStream, statSync } from 'node:fs'
import type { StreamLine } from '../../../backup/format/lines.ts'
import { mechanisms } from '../../../backup/import/kafka/sasl.ts'
import { recognize } from '../../../backup/import/redis/rdb-file.ts'
import { obstacleIn, ReplacedStreams } from '../../../backup/import/replaced-streams.ts'
import { reorderingOfLines, restoreFences } from '../../../backup/restore/fences.ts'
import { Filter } from '../../../backup/restore/filter.ts'
import { restoreGroup } from '../../../backup/restore/restore-group.ts'
import type { WriteTarget } from '../../../backup/restore/write-back.ts'
import { type Selection, WriteBack } from '../../../backup/restore/write-back.ts'
import { invalid, RemoteError, RoundhouseError } from '../../../base/errors.ts'
import {
  connectionOptions,
  type Nodes,
  outputOption,
  parseDatabase,
  timeoutOption,
  withNodes,
} from '../core/connection.ts'
import { countText, printResult } from '../core/print.ts'
import { writeNote } from '../core/progress.ts'
import { type Input, inputOf, type Shell, type Subcommand, UsageError } from '../core/shell.ts'
import { sourceTlsOptionSpecs } from '../core/tls.ts'
import { integerOf } from '../streams/streams.ts'
import { evictionGuardOf, guardedTarget } from './evictions.ts'
import { importCluster, isClusterUrl } from './import-cluster.ts'
import { stepMs } from './import-follow.ts'
import { importRdb } from './import-rdb.ts'
import { followOrCompareRedis, importRedis, isRedisUrl } from './import-redis.ts'
import { InputProgress } from './input-progress.ts'
import { jsonTextsOf } from './json-objects.ts'
import { reportMatches } from './matches.ts'
import { restoreTargetOf } from './restore-target.ts'
import { choiceOf, reorderOption, selectionOptions } from './selection.ts'
import { targetOf } from './write-target.ts'

/** Fits the largest value even if JSON needs six characters for each byte. */
const lineBytesMax = 64 * 2 ** 20

export const importSubcommand: Subcommand = {
  path: ['import'],
  summary: 'Import data from JSON lines, Redis, Kafka or another cluster',
  group: 'data',
  isWrite: true,
  maySucceedAfterSignal: () => true,
  positionals: [
    {
      name: 'source',
      kind: 'optional',
      describe:
        'A file with JSON lines or a JSON array (default: standard input), a Redis RDB file, redis://[USER:PASSWORD@]HOST[:PORT][/DATABASE], kafka://HOST[:PORT], or roundhouse://HOST:PORT',
      offers: 'files',
    },
  ],
  options: {
    follow: {
      kind: 'boolean',
      describe: 'Keep copying changes; on --finish, Ctrl-C or SIGTERM, copy the rest and exit',
      elsewhere: ['sync', 'watch', 'continuous'],
    },
    finish: {
      kind: 'boolean',
      describe: 'Make the running --follow of this source copy the rest, and exit with its result',
      elsewhere: ['switch', 'cutover', 'drain'],
    },
    'dry-run': {
      kind: 'boolean',
      describe: 'Write nothing, and list what the import of a running source would and would not copy',
    },
    continue: {
      kind: 'text',
      describe: 'Continue the import of this Redis URL, whose server the source has replaced',
    },
    vanished: {
      kind: 'text',
      choices: ['keep', 'delete'],
      describe:
        'Keep or delete the copies of what the source has lost: streams, records, offsets, and keys after a flush or restart',
    },
    ...selectionOptions,
    prefix: { kind: 'list', describe: 'Only keys or Kafka topics with this prefix' },
    exclude: { kind: 'list', describe: 'No keys or Kafka topics with this prefix' },
    'exclude-database': { kind: 'list', describe: 'Leave out this database of Redis or an RDB file' },
    as: { kind: 'text', describe: 'New prefix for the keys of one --prefix' },
    compare: {
      kind: 'boolean',
      describe: 'Write nothing, list the differences, and exit with status 1 if there are any',
      elsewhere: ['diff', 'verify', 'check'],
    },
    overwrite: {
      kind: 'boolean',
      describe: 'Replace existing keys, geo objects and streams; --follow needs it if there are any',
      elsewhere: ['force', 'replace'],
    },
    database: {
      kind: 'text',
      describe: 'Write the keys of one Redis database, or lines without a database, to this one',
      elsewhere: ['db'],
    },
    ...reorderOption,
    'from-line': {
      kind: 'text',
      describe: 'Resume at this line, or at this object of an array, as printed by an interrupted import',
      elsewhere: ['skip-lines', 'resume', 'offset'],
    },
    'from-cursor': {
      kind: 'text',
      describe: 'Resume at this cursor, as printed by an interrupted Redis import',
    },
    'from-sasl-mechanism': {
      kind: 'text',
      choices: mechanisms,
      describe: 'How to log in to Kafka',
      elsewhere: ['sasl-mechanism', 'sasl', 'mechanism'],
    },
    ...sourceTlsOptionSpecs,
    ...outputOption,
    ...connectionOptions,
    ...timeoutOption('step', stepMs),
  },
  examples: [
    ['import users.jsonl', 'keeps existing keys'],
    ['import dump.rdb', 'needs redis-server or valkey-server on the PATH'],
    ['import redis://10.0.0.5:6379', 'copies all databases with types and expiry times; rediss:// uses TLS'],
    [
      'import redis://10.0.0.5:6379 --follow',
      'also copies later changes; stop the writers, then use --finish',
    ],
    ['import redis://10.0.0.5:6379 --prefix bull: --database 1', 'gives a queue its own database'],
    ['import redis://10.0.0.5:6379 --compare', 'lists the keys that differ'],
    ['import kafka://10.0.0.5:9092 --follow', 'copies topics and the offsets of groups; kafkas:// uses TLS'],
    [
      'import roundhouse://10.0.0.5:8080 --follow',
      'copies a whole cluster into one with any number of shards',
    ],
    [
      'import redis://10.0.0.5:6379/3 --database 3',
      'copies one database; without --database, into database 0',
    ],
    [
      'import < new.jsonl',
      '{"key": "a", "value": "1", "ttl": 60} or {"stream": "orders", "value": "…"} per line',
    ],
  ],
  notes:
    'Records with an offset keep it, in a newly created stream; others are appended. docs/reference/backup-format.md describes\n' +
    "the lines. Set the source's password in ROUNDHOUSE_FROM_PASSWORD, and see docs/guides/migrating.md.",
  run: async (input, shell) => {
    const [source] = input.positionals
    if (input.options.as !== undefined && [input.options.prefix ?? []].flat().length !== 1)
      throw new UsageError(["--as requires exactly one --prefix; --prefix '' selects all keys"])
    const mode = ['follow', 'finish', 'compare'].find(flag => input.options[flag] === true)
    if (input.options.continue !== undefined && (mode === undefined || !isRedisUrl(source)))
      throw new UsageError(['--continue needs a Redis URL and --follow'])
    // This module is imported only here, because it loads the Kafka protocol, which no other source needs.
    if (source !== undefined && /^kafkas?:\/\//i.test(source))
      return await (await import('./import-kafka.ts')).importKafka(source, input, shell)
    if (input.options['from-sasl-mechanism'] !== undefined)
      throw new UsageError(['--from-sasl-mechanism needs a Kafka URL, such as kafka://HOST:9092'])
    if (isClusterUrl(source)) rejectExcludedDatabases(input)
    if (isClusterUrl(source)) return await importCluster(source, input, shell)
    if (mode !== undefined) {
      if (isRedisUrl(source)) return await followOrCompareRedis(source, input, shell)
      throw new UsageError([`--${mode} needs the URL of a running source, such as redis://HOST:6379`])
    }
    if (input.options['dry-run'] === true && !isRedisUrl(source))
      throw new UsageError(['--dry-run needs the URL of a running source, such as redis://HOST:6379'])
    if (input.options.vanished !== undefined)
      throw new UsageError(['--vanished needs --follow, because a one-time import deletes nothing'])
    const [here, other] = isRedisUrl(source) ? ['Redis source', 'from-line'] : ['file', 'from-cursor']
    if (input.options[other!] !== undefined) throw new UsageError([`--${other} does not apply to a ${here}`])
    const work = (nodes: Nodes) =>
      isRedisUrl(source) ? importRedis(source, nodes, input, shell) : importFile(nodes, input, shell)
    return await withNodes(input, shell, work, stepMs)
  },
}

function rejectExcludedDatabases({ options }: Input): void {
  if (options['exclude-database'] !== undefined)
    throw new UsageError(['--exclude-database applies only to Redis and RDB files'])
}

async function importFile(nodes: Nodes, input: Input, shell: Shell): Promise<unknown> {
  const [path] = input.positionals
  const progress = new InputProgress(shell.stderr, path)
  const file = await recognize(progress.counted(sourceOf(path, shell)))
  if (!file.isRdb) rejectExcludedDatabases(input)
  return await (file.isRdb
    ? importRdb(file, nodes, input, shell)
    : importLines(file.content, progress, nodes, input, shell))
}

async function importLines(
  source: AsyncIterable<Buffer>,
  progress: InputProgress,
  nodes: Nodes,
  input: Input,
  shell: Shell,
): Promise<number> {
  const overwrite = input.options.overwrite === true
  const fromLine = integerOf(input.options['from-line'] ?? '1', '--from-line', 1, Number.MAX_SAFE_INTEGER)
  const database = parseDatabase(String(input.options.database ?? 0), '--database')
  const evictions = evictionGuardOf(nodes)
  const client = await (await nodes.inDatabase(database)).connected()
  const target = guardedTarget(targetOf(nodes, client, true), evictions, database)
  const existing = await target.streams()
  const created = new Map<string, number>()
  const defined: StreamLine[] = []
  const restoring = restoreTargetOf(nodes, await nodes.connected())
  const level = await restoring.featureLevel()
  const { matches, ...choice } = choiceOf(input)
  if (fromLine > 1) matches.skipKeys()
  const filter = new Filter({ ...choice, auditStream: await restoring.auditStream() })
  const selection: Selection = {
    key: (name, database) => filter.key(name, database),
    // A record that is meant for the audit stream gets the cluster's error.
    appendsTo: name => {
      matches.onStream(name)
      return filter.isAll || filter.stream(name) !== null
    },
    stream: name => {
      if (filter.stream(name) === null) return null
      if (created.has(name)) return name
      throw invalid(
        `partition of ${name}`,
        'an earlier line that defines the stream, {"stream": …, "partitions": …}',
      )
    },
    createStream: async (line, isDone) => {
      const { stream: name, partitions, partitioner, compact_after_ms = null, kafka_configs, slots } = line
      defined.push(line)
      matches.onStream(name)
      if (filter.stream(name) === null) {
        if (filter.isAll)
          writeNote(shell.stderr, `skipped: the stream ${name}, because it is the audit stream`)
        return
      }
      const id = existing.get(name)
      // A resumed import keeps a stream that exists, because an earlier attempt may have created it, even from a line after --from-line.
      // With --overwrite, such a later stream may not have been replaced yet, so it is replaced now.
      if (id !== undefined && (isDone || (fromLine > 1 && !overwrite))) {
        created.set(name, id)
        return
      }
      if (existing.has(name) && !overwrite) throw new RoundhouseError('STREAM_EXISTS', { stream: name })
      if (existing.has(name)) await target.deleteStream(name)
      created.set(
        name,
        await target.createStream({
          name,
          partitions,
          partitioner,
          kafkaConfigs: kafka_configs,
          slots,
          compactAfterMs: compact_after_ms,
        }),
      )
    },
    hasGeoObjects: filter.hasAllKeys,
    keepsGeoObjects: !overwrite,
  }
  const counts = { keys: 0, places: 0, records: 0, expired: 0, kept: 0 }
  const writer = new WriteBack(
    target satisfies WriteTarget,
    selection,
    overwrite ? 'replace' : 'new',
    counts,
    fromLine,
  )
  const { texts, numbering } = await jsonTextsOf(source, lineBytesMax)
  const replaced = new ReplacedStreams(async name => {
    matches.onStream(name)
    if (!existing.has(name) || filter.stream(name) === null) return false
    const obstacle = await obstacleIn(restoring)
    if (obstacle !== null)
      writeNote(shell.stderr, `the stream ${name} is deleted before it is written, because ${obstacle}`)
    return obstacle === null
  })
  try {
    const lines = overwrite && existing.size > 0 ? replaced.divert(texts, numbering) : texts
    await progress.during(writer.write(lines, numbering))
    const copied = await replaced.publish(restoring, shell.signal, lines =>
      new WriteBack(target, selection, 'replace', counts).write(lines, numbering),
    )
    counts.records += copied
  } catch (error) {
    const [except, flag] =
      replaced.streams.size > 0 ? [', except for replaced streams', '--overwrite '] : ['', '']
    if (writer.nextLine > 1)
      shell.stderr.write(
        `Everything before ${numbering} ${writer.nextLine} is written${except}. Resume with ${flag}--from-line ${writer.nextLine}\n`,
      )
    throw error
  } finally {
    await replaced.close()
  }
  for (const [name, id] of replaced.streams.size > 0 ? await target.streams() : [])
    if (replaced.streams.has(name)) created.set(name, id)
  const ends = new Map([...writer.ends, ...replaced.ends])
  for (const group of filter.isAll || created.size > 0 ? writer.groups : [])
    await restoreGroup(group, target, created, ends)
  const fences = filter.isAll ? writer.fences : []
  if (fences.length > 0 && input.options['reorder-events'] !== true) {
    const { shardCount } = await restoring.images.describe()
    const why = reorderingOfLines([...defined, ...replaced.lines], fences, { shardCount, level })
    if (why !== null)
      throw new RemoteError(
        'INVALID_ARGUMENT',
        `everything but the fences is imported: ${why} with --from-line ${writer.nextLine}`,
      )
  }
  await restoreFences(fences, target, overwrite ? 'replace' : 'fail')
  await evictions.confirm()
  const { keys, places: geoObjects, records, expired, kept: retained } = counts
  const retainedText = retained > 0 ? `; kept ${retained} that already existed` : ''
  const expiredText = expired > 0 ? `; ${expired} had expired` : ''
  const text = `imported: ${countText(keys, 'key')}, ${countText(geoObjects, 'geo object')}, ${countText(records, 'record')}${retainedText}${expiredText}`
  printResult(input, shell, { keys, geo_objects: geoObjects, records, expired, kept: retained }, text)
  if (filter.hasAllKeys && geoObjects + retained + expired > 0) matches.skipKeys()
  return reportMatches(matches, shell.stderr)
}

function sourceOf(file: string | undefined, shell: Shell): AsyncIterable<Uint8Array | string> {
  const { stdin, signal } = shell
  if (file !== undefined && file !== '-') {
    if (statSync(file, { throwIfNoEntry: false })?.isDirectory())
      throw new UsageError([
        `${file} is a directory; name the RDB or JSON file in it, or use restore if it is a backup`,
      ])
    return createReadStream(file, { signal, highWaterMark: 256 * 1024 })
  }
  if (stdin.isTerminal || stdin.stream === null)
    throw new UsageError(['source: expected a file, a Redis URL, or lines on standard input'])
  return inputOf(shell)!
}
