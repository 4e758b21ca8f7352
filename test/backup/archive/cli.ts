/** Runs the subcommands of continuous backup in this process. */
import assert from 'node:assert/strict'
import { setTimeout as pause } from 'node:timers/promises'
import { LmdbStateStore } from '../../../src/storage/state/lmdb/lmdb-state.ts'
import type { Cluster } from '../../../src/testing.ts'
import { backupSubcommand } from '../../../src/tools/cli/backup/backup.ts'
import { exportSubcommand } from '../../../src/tools/cli/backup/export.ts'
import { importSubcommand } from '../../../src/tools/cli/backup/import.ts'
import { restoreSubcommand } from '../../../src/tools/cli/backup/restore.ts'
import { statusSubcommand } from '../../../src/tools/cli/cluster/status.ts'
import { verifySubcommand } from '../../../src/tools/cli/cluster/verify.ts'
import { runCli } from '../../../src/tools/cli/core/cli.ts'
import { mirrorSubcommand } from '../../../src/tools/cli/streams/mirror.ts'
import { eventually } from '../../support/cluster-harness.ts'
import { fakeShell } from '../../tools/cli/fake-cluster.ts'

const openState = async (directory: string) => new LmdbStateStore({ directory, isTemporary: true })
export const subcommands = [
  backupSubcommand(openState),
  restoreSubcommand,
  exportSubcommand,
  statusSubcommand,
  importSubcommand,
  mirrorSubcommand,
  verifySubcommand,
]

export function start(cluster: Cluster | null, ...args: string[]) {
  const shell = fakeShell(cluster === null ? {} : { ROUNDHOUSE_NODE: cluster.addresses.join() })
  const ended = runCli(args, shell, subcommands).then(status => ({
    status,
    stdout: shell.stdout.text(),
    stderr: shell.stderr.text(),
  }))
  return { shell, ended }
}

export async function run(cluster: Cluster | null, ...args: string[]): Promise<string> {
  const { status, stdout, stderr } = await start(cluster, ...args).ended
  assert.equal(status, 0, stderr + stdout)
  return stdout
}

/** The lines of an export, without the IDs of streams. */
export async function contentOf(cluster: Cluster | null, ...args: string[]): Promise<string[]> {
  return (await run(cluster, 'export', ...args))
    .replace(/"(stream_)?id":\d+,/g, '')
    .split('\n')
    .sort()
}

/** A time between the writes before and after the call. The nodes' estimates of the time differ by their messages' delays. */
export async function moment(): Promise<string> {
  await pause(250)
  const time = new Date().toISOString()
  await pause(250)
  return time
}

export interface Verified {
  readonly cluster_id: string
  readonly backups: number
  readonly files: number
  readonly ranges: readonly { readonly from: string; readonly through: string }[]
  readonly damaged: readonly string[]
}

export async function verified(directory: string): Promise<Verified[]> {
  const { stdout } = await start(null, 'backup', 'verify', directory, '--output', 'json').ended
  return (JSON.parse(stdout) as { archives: Verified[] }).archives
}

/** Resolves when the present can be restored from the directory. */
export function archived(directory: string): Promise<Verified> {
  const now = new Date().toISOString()
  return eventually('the archive reaches the present', 60_000, async () => {
    await pause(200)
    return (await verified(directory)).find(({ ranges }) => ranges.some(({ through }) => through > now))
  })
}
