/** Every cluster with clients has a continuous backup. The moments between steps can be restored like backups. */

import assert from 'node:assert/strict'
import { fetchStatus } from '../../src/tools/cli/core/calls.ts'
import { eventually, Fault } from './fault.ts'
import type { Copy } from './model.ts'
import type { Site } from './site.ts'
import type { Backup } from './world.ts'

export interface Moment extends Backup {
  readonly atMs: number
}

/** Each restore makes a backup due, and a removed backup would take its moments along. */
export const archiveSettings = (location: string, keyFile: string | null) => ({
  backup_dir: location,
  ...(keyFile !== null && { backup_key_file: keyFile }),
  backup_continuous: 'true',
  backup_keep: '100',
})

export function momentAt(site: Site, atMs: number, copy: Copy): Moment {
  return { path: `${site.archive} --at ${new Date(atMs).toISOString()}`, format: 'archive', site, copy, atMs }
}

/** Throws Fault if the archive has a gap. */
async function archiveOf(site: Site) {
  const { archives } = await eventually('the status cannot be read', () =>
    fetchStatus(site.node(site.addresses[0]!)),
  )
  if (archives[0]?.state === 'gap') throw new Fault('the archive has a gap', archives[0].error)
  return archives[0]
}

export const isCovered = async (site: Site) => (await archiveOf(site))?.state === 'covered'

const timesOf = (site: Site) =>
  Promise.all(site.addresses.map(async address => Number((await fetchStatus(site.node(address))).timeMs)))

/** An idle cluster records the time in a bucket only rarely, but at once after an entry. Returns a time after that entry. */
function afterAnEntry(site: Site): Promise<number> {
  return eventually('a write fails', async () => {
    await (await site.native()).run('DEL', 'no such key')
    return Math.max(...(await timesOf(site)))
  })
}

/** Call it right after a check, while no client writes. Returns null before the archive's first backup. */
export async function recordMoment(site: Site): Promise<Moment | null> {
  if (!(await isCovered(site))) return null
  const { model } = site
  const times = () => timesOf(site)
  // Each node has its own estimate of the cluster time. All earlier writes are at or below the highest, and later ones above it.
  const atMs = Math.max(...(await eventually('the status cannot be read', times)))
  await eventually('a clock stands still', async () => assert.ok(Math.min(...(await times())) > atMs))
  // The writes of the next step must not count.
  const frozen = Object.assign(model.clone(), { writes: [...model.writes], appends: [...model.appends] })
  return momentAt(site, atMs, frozen.copy())
}

/** Waits until the archive has a backup, and everything through `wantedMs`. */
export async function archived(site: Site, wantedMs: number): Promise<void> {
  const atMs = site.setup.hasBucket && wantedMs > 0 ? await afterAnEntry(site) : wantedMs
  await eventually('the archive does not catch up', async () => {
    const archive = await archiveOf(site)
    if (archive?.state !== 'covered' || Number(archive.throughMs ?? 0) < atMs)
      throw new Error(`${archive?.state} through ${archive?.throughMs}, not ${atMs}: ${archive?.error}`)
  })
}

/** Throws Fault if the cluster has ever recorded a gap. A later backup would have closed it unnoticed. */
export async function checkNoGap(site: Site): Promise<void> {
  const { events } = await (await site.native()).events({ kind: 'archive_gap' })
  if (events.length > 0)
    throw new Fault('the archive has a gap', `${events[0]!.message}: ${events[0]!.cause}`)
}
