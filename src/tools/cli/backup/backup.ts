/** `backup` copies a running cluster's data into a directory, and `backup verify` checks such a copy. */

import { rm } from 'node:fs/promises'
import { join } from 'node:path'
import { backUp } from '../../../backup/dump/backup.ts'
import { fullSpeed, sharingMachine } from '../../../backup/dump/pace.ts'
import { checkShards } from '../../../backup/format/checks.ts'
import { bytesOf, type Manifest } from '../../../backup/format/manifest.ts'
import { type ArchiveWriter, openArchive } from '../../../backup/format/tar.ts'
import { finishedManifest } from '../../../backup/format/unfinished.ts'
import { directoryStorage, type Storage } from '../../../backup/objects/storage.ts'
import { createTemporaryDirectory } from '../../../backup/temporary-directory.ts'
import { bytesText } from '../../../base/lib/units.ts'
import type { StateStore } from '../../../cluster/shard/ports.ts'
import { connectionOptions, Nodes, outputOption, timeoutOption } from '../core/connection.ts'
import { countText, printJson } from '../core/print.ts'
import { shellError } from '../core/remote-error.ts'
import {
  exitCodes,
  type Input,
  interrupted,
  type Output,
  type Shell,
  type Subcommand,
  UsageError,
} from '../core/shell.ts'
import { sourceOf } from './backup-source.ts'
import { ByteBar } from './byte-bar.ts'
import { follow, followOptions, unfollow } from './follow.ts'
import { recordBackup } from './record-backup.ts'
import { hasArchive, withBackup } from './source.ts'
import { keyFileOption, outageNotice, storageOf } from './storage.ts'
import { verifyArchives } from './verify-archives.ts'

/** Opens a temporary state store in the given directory. */
export type OpenCopies = (directory: string) => Promise<StateStore>

const stepMs = 300_000

export const backupSubcommand = (openState: OpenCopies): Subcommand => ({
  path: ['backup'],
  whenOutputCloses: ({ positionals }) => (positionals[0] === '-' ? 'fail' : 'continue'),
  maySucceedAfterSignal: ({ positionals }) => positionals[0] !== 'verify',
  summary: 'Back up the keys, streams and consumer groups of a running cluster',
  positionals: [
    {
      name: 'directory',
      kind: 'required',
      describe:
        'A new directory or s3://BUCKET/PREFIX, that of an interrupted backup, - for standard output, or the word verify or unfollow',
    },
    {
      name: 'verified',
      kind: 'optional',
      describe:
        'After verify: the directory to check, or - for standard input. After unfollow: the ID of an archive',
    },
  ],
  options: {
    since: {
      kind: 'text',
      isFile: true,
      describe: 'An earlier backup whose unchanged files are reused and take no extra space',
      elsewhere: ['incremental', 'base', 'parent'],
    },
    format: {
      kind: 'text',
      describe:
        'physical holds the shards as nodes store them; jsonl is much slower, but other tools can read it',
      choices: ['physical', 'jsonl'],
      fallback: 'physical',
    },
    barrier: {
      kind: 'boolean',
      describe: 'Copy all shards as of one moment; holds writes for up to two seconds',
      elsewhere: ['consistent', 'snapshot'],
    },
    'full-speed': {
      kind: 'boolean',
      describe:
        'Do not pause while this machine or the cluster is busy; finishes sooner but slows down clients',
    },
    ...followOptions,
    ...keyFileOption,
    ...outputOption,
    ...connectionOptions,
    ...timeoutOption('step', stepMs),
  },
  examples: [
    ['backup /mnt/backups/monday', 'run it again to resume after an interruption'],
    ['backup /mnt/backups/tuesday --since /mnt/backups/monday', 'each backup is still self-contained'],
    ['backup s3://acme/monday --backup-key-file backup.key', 'encrypts it, and takes credentials from AWS_*'],
    ['backup - | ssh vault "cat > monday.tar"', 'writes a tar archive to the pipe'],
    ['backup /mnt/backups --follow', 'takes daily backups and archives every write, for restore --at'],
    ['backup verify /mnt/backups/monday', 'checks every byte; needs no cluster'],
  ],
  notes:
    'A backup contains every write acknowledged before it started. Without --barrier, shards are copied at different\n' +
    'moments, unless a transaction across shards writes meanwhile: the backup then starts over with a barrier.\n' +
    'With TLS, it requires an admin certificate. See docs/operations/backup.md.',
  async run(input, shell) {
    const [directory, verified] = input.positionals as [string, string?]
    if (verified !== undefined && directory === 'unfollow') return await unfollow(verified, input, shell)
    if (verified !== undefined && directory !== 'verify')
      throw new UsageError([`expected one directory, but also got ${JSON.stringify(verified)}`])
    if (verified !== undefined)
      return await withBackup(verified, input, shell, found => verify(found, input, shell))
    if (Object.keys(followOptions).some(name => input.options[name]))
      return await follow(directory, input, shell, stepMs)
    const named = await storageOf(directory, input, shell)
    const since =
      input.options.since === undefined ? null : await storageOf(String(input.options.since), input, shell)
    const nodes = Nodes.from(input, shell, stepMs)
    const isJson = input.options.output === 'json'
    const progress = new ByteBar(shell.stderr, 'backup', nodes)
    const isPiped = directory === '-'
    if (isPiped && shell.stdout.isTerminal)
      throw new UsageError(['-: standard output is a terminal; redirect it to a file or a pipe'])
    const path = isPiped ? await createTemporaryDirectory('backup') : directory
    try {
      const isFullSpeed = input.options['full-speed'] === true
      const storage = isPiped ? directoryStorage(path, named.keys) : named
      if (storage.store.isRemote) await storage.probe()
      const source = await sourceOf(nodes, isFullSpeed)
      const archive = isPiped ? await archiveOn(shell.stdout) : null
      const hasBarrier = input.options.barrier === true
      const manifest = await backUp(source, {
        storage: storage.patient(outageNotice(shell)),
        openState: input.options.format === 'jsonl' ? openState : null,
        signal: shell.signal,
        hasBarrier,
        // Nodes buffer new writes in memory until a barrier's shards are copied, so such a backup must not pause.
        pace: hasBarrier || isFullSpeed ? fullSpeed : sharingMachine(),
        since,
        ...(archive === null ? {} : { onFile: name => moveInto(archive, path, name) }),
        onProgress: progress.set,
      }).finally(source.close)
      progress.stop()
      await archive?.finish()
      await recordBackup(input, shell, manifest)
      report(isPiped ? shell.stderr : shell.stdout, isJson, manifest, 'backed up')
      return exitCodes.done
    } catch (error) {
      if (shell.signal.aborted) throw interrupted(shell.signal)
      // A cluster that has never responded is not tried again.
      if (nodes.address !== null) await recordBackup(input, shell, error as Error)
      throw shellError(error, shell.signal)
    } finally {
      progress.stop()
      nodes.close()
      if (isPiped) await rm(path, { recursive: true, force: true })
    }
  },
})

function archiveOn(output: Output): Promise<ArchiveWriter> {
  return openArchive(async bytes => {
    output.write(bytes)
    await output.drained?.()
  })
}

async function moveInto(archive: ArchiveWriter, directory: string, name: string): Promise<void> {
  await archive.add(directory, name)
  await rm(join(directory, name))
}

/** Lists damaged files and exits with status 1 if there are any. */
async function verify(storage: Storage, input: Input, shell: Shell): Promise<number> {
  if (await hasArchive(storage)) return await verifyArchives(storage, input, shell)
  const manifest = await finishedManifest(storage)
  const progress = new ByteBar(shell.stderr, 'verify')
  const total = manifest.shards.length
  try {
    const onRead = progress.toward(bytesOf(manifest.shards))
    const damaged = await checkShards(storage, manifest.shards, { signal: shell.signal, onRead })
    progress.stop()
    if (damaged.size === 0) {
      report(shell.stdout, input.options.output === 'json', manifest, 'verified')
      return exitCodes.done
    }
    const problems = [...damaged.values()].map(text => text.replaceAll(storage.path, input.positionals[1]!))
    if (input.options.output === 'json') printJson(shell.stdout, { damaged: problems })
    else shell.stdout.write(`${problems.join('\n')}\n${damaged.size} of ${total} files are damaged\n`)
    return exitCodes.failed
  } finally {
    progress.stop()
  }
}

function report(output: Output, isJson: boolean, manifest: Manifest, description: string): void {
  const { shards, streams, started, finished, cluster_id, held_ms } = manifest
  const sum = (name: 'keys' | 'places' | 'records' | 'groups') =>
    shards.reduce((all, each) => all + each[name], 0)
  const counts = {
    keys: sum('keys'),
    geo_objects: sum('places'),
    records: sum('records'),
    groups: sum('groups'),
  }
  if (isJson) {
    const facts = { cluster_id, started, finished, shards: shards.length, streams: streams.length }
    printJson(output, { ...facts, ...counts, bytes: bytesOf(shards), held_ms })
    return
  }
  const contents = [
    countText(counts.keys, 'key'),
    ...(counts.geo_objects === 0 ? [] : [countText(counts.geo_objects, 'geo object')]),
    `${countText(counts.records, 'record')} of ${countText(streams.length, 'stream')}`,
    countText(counts.groups, 'group'),
  ]
  const size = `${countText(shards.length, 'shard')}, ${bytesText(bytesOf(shards))}`
  const held = held_ms === null ? '' : `; writes were held for ${held_ms} ms`
  output.write(`${description}: ${contents.join(', ')}; ${size}, started ${started}${held}\n`)
}
