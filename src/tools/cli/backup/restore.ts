/** `restore`: writes a backup into a cluster of any size. */

import { checkShards } from '../../../backup/format/checks.ts'
import { bytesOf, type RecordedLimit, sizeOf } from '../../../backup/format/manifest.ts'
import { bucketAt } from '../../../backup/objects/location.ts'
import { Filter } from '../../../backup/restore/filter.ts'
import { checkMixes } from '../../../backup/restore/mixes.ts'
import { type Restored, type RestoreOptions, restore } from '../../../backup/restore/restore.ts'
import type { StreamsSource } from '../../../backup/restore/streams/ports.ts'
import { fetchStatus } from '../core/calls.ts'
import {
  connectionOptions,
  Nodes,
  outputOption,
  parseDatabase,
  timeoutOption,
  withNodes,
} from '../core/connection.ts'
import { printResult } from '../core/print.ts'
import { shellError } from '../core/remote-error.ts'
import { exitCodes, type Input, interrupted, type Shell, type Subcommand, UsageError } from '../core/shell.ts'
import { ByteBar } from './byte-bar.ts'
import { reportMatches, streamsHint } from './matches.ts'
import { limitsToRestore, setLimits } from './restore-limits.ts'
import { reportJson, reportText } from './restore-report.ts'
import { restoreTargetOf } from './restore-target.ts'
import { giveUp, rejectDuringRewind, rewindTo } from './rewind.ts'
import { undoJson, undoText } from './rewind-report.ts'
import { choiceOf, reorderOption, type Selected, selectionOptions } from './selection.ts'
import { atOf, atOptions, withSource } from './source.ts'
import { keyFileOption } from './storage.ts'

const stepMs = 60_000

export const restoreSubcommand: Subcommand = {
  path: ['restore'],
  summary: 'Restore a backup into a new cluster, or selected keys and streams into any cluster',
  isWrite: true,
  maySucceedAfterSignal: () => true,
  positionals: [
    {
      name: 'directory',
      kind: 'optional',
      describe:
        'A backup in a directory or at s3://BUCKET/PREFIX, - for standard input, or with --at the directory of continuous backups; --give-up needs none',
    },
  ],
  options: {
    ...atOptions,
    ...selectionOptions,
    database: { kind: 'text', describe: 'Only keys in this database', elsewhere: ['db'] },
    as: { kind: 'text', describe: 'New prefix or stream name for the restored data' },
    'into-database': {
      kind: 'text',
      describe: 'Restore the keys of --database into this database',
      elsewhere: ['to-database', 'target-db'],
    },
    rewind: {
      kind: 'boolean',
      describe: 'Make the selected data exactly what the backup has, and delete what is newer',
      elsewhere: ['exact', 'delete', 'prune', 'clean'],
    },
    yes: { kind: 'boolean', describe: 'Do not ask for confirmation of a rewind' },
    overwrite: {
      kind: 'boolean',
      describe: 'Replace existing keys and streams that are also in the backup',
      elsewhere: ['force', 'replace'],
    },
    'keep-existing': {
      kind: 'boolean',
      describe: 'Keep the keys, geo objects and streams that exist, and restore the rest',
      elsewhere: ['merge', 'skip-existing', 'no-clobber'],
    },
    'extend-ttl': {
      kind: 'boolean',
      describe:
        'Give keys, hash fields and geo objects the time to live that they had left in the backup, and lengthen the retention of streams likewise',
    },
    'dry-run': { kind: 'boolean', describe: 'Report what would be restored, and change nothing' },
    'skip-damaged': {
      kind: 'boolean',
      describe: 'Skip damaged files and restore the rest',
      elsewhere: ['ignore-errors'],
    },
    ...reorderOption,
    'give-up': {
      kind: 'boolean',
      describe: 'Abandon an unfinished or awaited restore, and serve the partial data to clients',
      elsewhere: ['cancel', 'abort'],
    },
    ...keyFileOption,
    ...outputOption,
    ...connectionOptions,
    ...timeoutOption('step', stepMs),
  },
  examples: [
    ['restore /mnt/backups/monday', 'run it again to resume after an interruption'],
    ['restore /mnt/backups --at 10m --rewind', 'returns all data to its state of ten minutes ago'],
    ['restore /mnt/backups --at 10m --rewind --keys', 'undoes a FLUSHALL, and leaves the streams alone'],
    ['restore /mnt/backups/monday --prefix user: --keep-existing', 'adds the keys that are missing'],
    ['restore /mnt/backups/monday --prefix user: --as old:user:', 'restores next to the current keys'],
    ['restore /mnt/backups/monday --database 1 --into-database 9', 'restores a queue beside the current one'],
  ],
  notes:
    'The cluster can have any number of nodes and shards. During a full restore, clients receive the error RESTORING,\n' +
    'and during a rewind they wait. Otherwise the cluster keeps serving. See docs/operations/backup.md.',
  async run(input, shell) {
    const [database, into] = ['database', 'into-database'].map(name =>
      input.options[name] === undefined ? undefined : parseDatabase(String(input.options[name]), `--${name}`),
    )
    if (into !== undefined && database === undefined)
      throw new UsageError(['--into-database requires --database, which selects the keys to restore there'])
    const choice = { ...choiceOf(input, database), intoDatabase: into === database ? undefined : into }
    for (const [one, other] of [
      ['overwrite', 'keep-existing'],
      ['dry-run', 'give-up'],
      ...['overwrite', 'keep-existing', 'as', 'into-database', 'skip-damaged', 'give-up'].map(each => [
        'rewind',
        each,
      ]),
    ])
      if ([one!, other!].every(name => (input.options[name] ?? false) !== false))
        throw new UsageError([`--${one} and --${other} exclude each other`])
    if (input.options['give-up'] === true)
      return await withNodes(input, shell, nodes => giveUp(nodes, input, shell))
    const [path] = input.positionals
    if (path === undefined)
      throw new UsageError(['directory: expected a backup directory, or - for standard input'])
    const at = atOf(input)
    if (at !== null && input.options['skip-damaged'] === true)
      throw new UsageError(['--at and --skip-damaged exclude each other'])
    const nodes = Nodes.from(input, shell, stepMs)
    try {
      // An unreachable cluster is reported before the work of downloading or rolling forward.
      const isSlow = at !== null || bucketAt(path) !== null
      const destinationId = isSlow ? (await fetchStatus(nodes)).clusterId : undefined
      return await withSource(path, at && { ...at, destinationId }, input, shell, source =>
        restoreFrom(source, choice, nodes, input, shell),
      )
    } catch (error) {
      throw shell.signal.aborted ? interrupted(shell.signal) : shellError(error, shell.signal)
    } finally {
      nodes.close()
    }
  },
}

async function restoreFrom(
  { storage, manifest }: StreamsSource,
  choice: Selected,
  nodes: Nodes,
  input: Input,
  shell: Shell,
): Promise<number> {
  const checking = new ByteBar(shell.stderr, 'verify')
  const progress = new ByteBar(shell.stderr, 'restore', input.options['dry-run'] === true ? undefined : nodes)
  try {
    const names = manifest.streams.map(({ name }) => name)
    // A rewind deletes a stream that the backup lacks.
    const isRewind = input.options.rewind === true
    const missing = isRewind ? undefined : choice.streams.find(name => !names.includes(name))
    if (missing !== undefined)
      throw storage.rejection(`it has no stream ${missing}: ${streamsHint(missing, names)}`)
    for (const name of names) choice.matches.onStream(name)
    const client = await nodes.connected()
    if (!isRewind) await rejectDuringRewind(nodes)
    // Files are verified before anything is written, so that a partial restore cannot pass for a complete one.
    const damaged = await checkShards(storage, manifest.shards, {
      signal: shell.signal,
      onRead: checking.toward(bytesOf(manifest.shards)),
    })
    checking.stop()
    if (damaged.size > 0) {
      const reason = [...damaged.values()].join('; ')
      if (input.options['skip-damaged'] !== true)
        throw storage.rejection(
          `${reason}; --skip-damaged restores the other ${manifest.shards.length - damaged.size} files`,
        )
      shell.stderr.write(`skipped: ${reason}\n`)
    }
    const whole = { ...manifest, shards: manifest.shards.filter(({ shard }) => !damaged.has(shard)) }
    const filter = new Filter(choice)
    const { overwrite, 'keep-existing': keepsExisting } = input.options
    const isDryRun = input.options['dry-run'] === true
    const source = { storage, manifest: whole }
    // The bar appears with the first progress, so that it does not overwrite a prompt.
    let advance: ((bytes: number) => void) | undefined
    const options: RestoreOptions = {
      ...choice,
      rule: overwrite === true ? 'overwrite' : keepsExisting === true ? 'keep' : 'reject',
      isDryRun,
      skipsDamaged: input.options['skip-damaged'] === true,
      mayReorderEvents: input.options['reorder-events'] === true,
      extendsTtl: input.options['extend-ttl'] === true,
      signal: shell.signal,
      onProgress(bytes) {
        advance ??= progress.toward(whole.shards.reduce((sum, shard) => sum + sizeOf(shard), 0))
        advance(bytes)
      },
    }
    let limits: RecordedLimit[] = []
    const print = async (report: Restored, json: object = {}, lines: readonly string[] = []) => {
      progress.stop()
      for (const [shard, why] of damaged) report.skipped.push({ what: `shard ${shard} of the backup`, why })
      const { current, added } =
        manifest.database_limits === undefined ? { current: [], added: [] } : await setLimits(nodes, limits)
      const outcome = { report, manifest, filter, isDryRun, currentLimits: current, addedLimits: added }
      const at = input.options.at === undefined ? {} : { at: manifest.started }
      printResult(
        input,
        shell,
        { ...reportJson(outcome), ...at, ...json },
        [reportText(outcome), ...lines].join('\n'),
      )
    }
    if (isRewind) {
      const rewound = await rewindTo(source, options, nodes, input, shell)
      if (typeof rewound === 'number') return rewound
      const { report, deletedStreams, undo } = rewound
      const json = { deleted: report.deleted, deleted_streams: deletedStreams, ...undoJson(undo) }
      await print(report, json, [...deletedStreams.map(name => `deleted the stream ${name}`), undoText(undo)])
      return exitCodes.done
    }
    const target = restoreTargetOf(nodes, client)
    const mixes = await checkMixes(source, target, options)
    for (const notice of mixes.notices) shell.stderr.write(`warning: ${notice}\n`)
    if (!isDryRun)
      limits = await limitsToRestore(manifest, filter, target, filter.hasAllKeys && options.rule === 'reject')
    options.onProgress(0)
    const report = await restore(storage, whole, target, options)
    await print(report)
    mixes.confirm(report)
    // Whole shards are loaded without the filter.
    if (filter.hasAllKeys && report.keys + report.places + report.kept + report.expired > 0)
      choice.matches.skipKeys()
    const lacksKeys = options.skipsDamaged !== true && report.skipped.some(({ isKey }) => isKey)
    if (lacksKeys) shell.stderr.write('The keys that are "not as in the backup" cannot be restored intact.\n')
    return reportMatches(choice.matches, shell.stderr, lacksKeys ? exitCodes.failed : exitCodes.done)
  } finally {
    checking.stop()
    progress.stop()
  }
}
