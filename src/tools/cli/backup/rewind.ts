/** `restore --rewind`, and `restore --give-up`, which also ends a rewind. */

import { timeText } from '../../../backup/archive/moment.ts'
import { fencesOf } from '../../../backup/import/cluster/reads.ts'
import { Filter } from '../../../backup/restore/filter.ts'
import type { RestoreOptions } from '../../../backup/restore/restore.ts'
import type { RewindTarget } from '../../../backup/restore/rewind/ports.ts'
import { type Preview, previewRewind } from '../../../backup/restore/rewind/preview.ts'
import {
  isNoteOf,
  type Rewound,
  rewind,
  selectionOf,
  workingArchives,
} from '../../../backup/restore/rewind/rewind.ts'
import type { StreamsSource } from '../../../backup/restore/streams/ports.ts'
import { rewindActions } from '../../../base/api/health/rewinds.ts'
import { RemoteError, RoundhouseError } from '../../../base/errors.ts'
import { RestoreRequest, type Rewind } from '../../../base/gen/roundhouse/v1/admin.ts'
import { sum } from '../../../base/lib/lists.ts'
import { shellWords } from '../../../base/lib/shell-words.ts'
import type { Client } from '../../../client/client.ts'
import { fetchStatus } from '../core/calls.ts'
import { confirmed } from '../core/confirm.ts'
import type { Nodes } from '../core/connection.ts'
import { isJson, printResult } from '../core/print.ts'
import { exitCodes, type Input, type Shell } from '../core/shell.ts'
import { afterDoubling, restoreTargetOf } from './restore-target.ts'
import { checkStreams } from './rewind-checks.ts'
import { previewJson, previewText, undoJson, undoText } from './rewind-report.ts'
import { RewindSpace } from './rewind-space.ts'

const findRewind = async (nodes: Nodes) => (await nodes.admin('restore', RestoreRequest.create())).rewind

function rewindTargetOf(nodes: Nodes, client: Client<Buffer>): RewindTarget {
  const pairsOf = async (command: string) =>
    ((await client.run(command)) as Buffer[][]).map(pair => pair.map(each => Number(String(each))))
  return {
    ...restoreTargetOf(nodes, client),
    startRewind: request => afterDoubling(nodes, () => nodes.admin('startRewind', request, nodes.timeoutMs)),
    confirmRewind: async request => (await nodes.admin('confirmRewind', request)).rewind!,
    endRewind: async (restoreId, ifUnchanged) => {
      await nodes.admin('endRewind', { restoreId, ifUnchanged }, nodes.timeoutMs)
    },
    archives: async () => (await fetchStatus(nodes)).archives,
    databases: async () => (await pairsOf('DATABASE.SIZES')).map(([database]) => database!),
    geoObjectCount: async () => sum((await pairsOf('GEO.LIST')).map(([, count]) => count!)),
    fences: () => fencesOf(nodes),
    recordCount: async name =>
      sum((await client.streams.describe(name)).parts.map(({ start, end }) => (end ?? 0) - (start ?? 0))),
    deleteStream: name => client.streams.delete(name),
  }
}

const actionsText = (unfinished: Rewind) =>
  rewindActions(unfinished)
    .map(({ text, command }) => `${text}\n  roundhouse ${shellWords(command)}`)
    .join('\n')

const unfinishedError = (unfinished: Rewind) =>
  new RemoteError('RESTORE_UNFINISHED', `a rewind is unfinished.\n${actionsText(unfinished)}`)

/** Throws RESTORE_UNFINISHED if a rewind is unfinished, because no other restore may start then. */
export async function rejectDuringRewind(nodes: Nodes): Promise<void> {
  const unfinished = await findRewind(nodes)
  if (unfinished !== undefined) throw unfinishedError(unfinished)
}

/** Returns an exit status instead of a result if it did not rewind, as when it only showed the preview or released the clients. */
export async function rewindTo(
  source: StreamsSource,
  options: RestoreOptions,
  nodes: Nodes,
  input: Input,
  shell: Shell,
): Promise<Rewound | number> {
  const target = rewindTargetOf(nodes, await nodes.connected())
  const { clusterId, archives: all } = await fetchStatus(nodes)
  const { note, rewind: unfinished } = await nodes.admin('restore', RestoreRequest.create())
  if (note !== '' && unfinished === undefined)
    throw new RoundhouseError('RESTORE_UNFINISHED', { isRewind: false })
  const isResumed = unfinished !== undefined && isNoteOf(note, source, options)
  // Held shards cannot be compared with a backup.
  if (unfinished !== undefined && (options.isDryRun || !mayReplace(unfinished, isResumed, options)))
    throw unfinishedError(unfinished)
  if (unfinished?.phase === 'releasing') {
    await target.endRewind(unfinished.restoreId, false)
    const json = { resumed: true, ...undoJson(unfinished) }
    printResult(
      input,
      shell,
      json,
      `the rewind had ended, and clients are served again\n${undoText(unfinished)}`,
    )
    return exitCodes.done
  }

  const archives = workingArchives(all)
  const moment = source.manifest.started
  // With --output json, standard output has only the result.
  const output = isJson(input) ? shell.stderr : shell.stdout
  const filter = new Filter({ ...options, auditStream: await target.auditStream() })
  const prefixes = filter.hasKeys ? filter.newPrefixes.map(each => Buffer.from(each)) : []
  const inspect = () => nodes.admin('inspectRewind', { database: options.database ?? undefined, prefixes })
  const space = new RewindSpace()
  const measure = async () => {
    const sizes = space.measure(source.manifest.shard_count, (await target.images.describe()).shardCount)
    return await previewRewind(source, target, { ...options, ...sizes }, filter)
  }
  const check = async () => {
    const { disks, fetchedStreamIds } = await inspect()
    space.check(disks)
    await checkStreams(target, filter, fetchedStreamIds.map(Number))
  }
  if (unfinished === undefined) {
    const preview = await measure()
    rejectEmpty(preview, source, options)
    const inspected = await inspect()
    const text = previewText(preview, inspected, moment, archives.length > 0)
    const json = previewJson(preview, inspected, space.addedBytes, moment, archives.length > 0)
    if (options.isDryRun) printResult(input, shell, json, text)
    else output.write(`${text}\n`)
    await check()
    if (options.isDryRun) return exitCodes.done
  } else if (isResumed) output.write(`resuming the rewind to ${moment}\n`)
  else output.write(`this replaces the unfinished rewind with one to ${moment}\n`)
  if (!isResumed && input.options.yes !== true && !(await confirmed('rewind', shell))) {
    output.write('nothing was changed\n')
    return exitCodes.failed
  }
  // A rewind that has changed nothing starts over, because the space that it needs can be measured only while the shards are not held.
  if (unfinished?.phase === 'holding') {
    await target.endRewind(unfinished.restoreId, true)
    await measure()
  }

  const flag = (name: string) => [input.options[name] ?? []].flat().map(each => `--${name}=${each}`)
  const selection = [
    '--rewind',
    ...(options.hasKeys === true ? ['--keys'] : []),
    ...['database', 'prefix', 'stream', 'backup-key-file'].flatMap(flag),
  ]
  const path = input.positionals[0]!
  const at = input.options.at === undefined ? [] : ['--at', moment]
  const isOwnArchive = at.length > 0 && source.manifest.cluster_id === clusterId
  const extension = options.extendsTtl === true ? ['--extend-ttl'] : []
  const reordering = options.mayReorderEvents === true ? ['--reorder-events'] : []
  return await rewind(source, target, {
    ...options,
    archives,
    resumeCommand: ['restore', path, ...at, ...flag('cluster'), ...selection, ...extension, ...reordering],
    undoCommandOf: ms => [
      'restore',
      isOwnArchive ? path : archives[0]!.location,
      '--at',
      timeText(ms),
      ...selection,
    ],
    check,
    // The final report repeats this text, but the command may fail before it prints the report.
    onConfirmed: current => shell.stderr.write(`clients wait until the rewind ends\n${undoText(current)}\n`),
  }).catch(async (error: unknown) => {
    const left = await findRewind(nodes).catch(() => null)
    const advice =
      left === null
        ? '"roundhouse status" shows whether it still rejects clients.'
        : left && actionsText(left)
    if (advice !== undefined) shell.stderr.write(`The rewind is unfinished. ${advice}\n`)
    throw error
  })
}

/** A selection that matches nothing on either side is probably misspelled. */
function rejectEmpty(
  { databases, streams, geoObjects }: Preview,
  source: StreamsSource,
  options: RestoreOptions,
): void {
  const unknown = options.streams.find(name => !streams.some(each => each.name === name))
  if (unknown === undefined && (databases.length + streams.length > 0 || geoObjects !== null)) return
  throw source.storage.rejection(
    `neither it nor the cluster has ${unknown === undefined ? 'a selected key' : `a stream ${unknown}`}`,
  )
}

/** The cluster enforces this too. */
function mayReplace({ phase, selection }: Rewind, isResumed: boolean, options: RestoreOptions): boolean {
  return isResumed || phase === 'holding' || (phase === 'changing' && selection === selectionOf(options))
}

export async function giveUp(nodes: Nodes, input: Input, shell: Shell): Promise<number> {
  const unfinished = await findRewind(nodes)
  const isMixed = unfinished?.phase === 'changing'
  if (isMixed) {
    shell.stdout.write(`An unfinished rewind has changed a part of the data.\n${actionsText(unfinished)}\n`)
    if (input.options.yes !== true && !(await confirmed('mix', shell))) {
      shell.stdout.write('nothing was changed\n')
      return exitCodes.failed
    }
  }
  // If no rewind is recorded, this still releases shards that are held by a rewind whose record was lost in a forced recovery.
  const request = { restoreId: unfinished?.restoreId ?? '', ifUnchanged: !isMixed }
  await nodes.admin('endRewind', request, nodes.timeoutMs)
  if (unfinished === undefined) await nodes.admin('restore', RestoreRequest.create({ note: '' }))
  shell.stdout.write('no restore is in progress now\n')
  return exitCodes.done
}
