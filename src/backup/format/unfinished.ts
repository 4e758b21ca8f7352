/**
 * The progress of a backup, from which an interrupted one resumes. Each step is a manifest with the shards that were finished since
 * the last: `unfinished.json`, `unfinished-1.json`, and so on.
 *
 * The numbers are also a fence. A process that resumes a backup takes the next one, so the process that it replaces cannot. A
 * complete backup deletes its steps, and its manifest is the fence from then on. A process that starts writes its step and then
 * looks for a manifest, and one that ends writes its manifest and then looks for a step, so at least one of two sees the other.
 */
import { nullIf } from '../../base/errors.ts'
import { inParallel } from '../../base/lib/in-parallel.ts'
import type { Storage } from '../objects/storage.ts'
import { type Manifest, manifestName, readManifest, type ShardEntry, writeManifest } from './manifest.ts'
import { TakenOver } from './new-file.ts'

const readsAtOnce = 16
const foldersMax = 32

const stepName = (step: number) => (step === 0 ? 'unfinished.json' : `unfinished-${step}.json`)

/** The numbers of the steps, in ascending order. */
export const stepsAmong = (names: readonly string[]) =>
  names
    .flatMap(name => (/^unfinished(-[1-9]\d*)?\.json$/.test(name) ? [Number(/\d+/.exec(name) ?? 0)] : []))
    .sort((a, b) => a - b)

/** The latest attempt with all shards that it has finished, or null. A damaged step only loses its shards. */
export async function readUnfinished(storage: Storage, names: readonly string[]): Promise<Manifest | null> {
  const read = await inParallel(stepsAmong(names), readsAtOnce, step =>
    readManifest(storage, stepName(step)).catch(nullIf('CORRUPT')),
  )
  const steps = read.filter(step => step !== null)
  const last = steps.at(-1)
  if (last === undefined) return null
  const own = steps.filter(({ started }) => started === last.started)
  const shards = new Map(own.flatMap(({ shards }) => shards).map(each => [each.shard, each]))
  const { advanced = last.started } = own.findLast(({ shards }) => shards.length > 0) ?? {}
  return { ...last, advanced, shards: [...shards.values()] }
}

/** The manifest of a complete backup. Throws BACKUP if the directory has no backup or an unfinished one. */
export async function finishedManifest(storage: Storage): Promise<Manifest> {
  const manifest = await readManifest(storage)
  if (manifest !== null) return manifest
  const { objects, folders } = await storage.list()
  const unfinished = await readUnfinished(
    storage,
    objects.map(({ name }) => name),
  )
  // After the loss of a cluster, no other command shows what a bucket has.
  const newest = unfinished === null ? await newestAmong(storage, folders) : null
  const hint = newest === null ? '' : `; name one of the backups in it, such as ${storage.pathOf(newest)}`
  throw storage.rejection(
    unfinished === null
      ? `it has no ${manifestName}${hint}`
      : `it was interrupted with ${unfinished.shards.length} of ${unfinished.shard_count} shards done; run "roundhouse backup" with the same directory to resume`,
  )
}

/** The last complete backup by name, which for scheduled backups is the newest. */
async function newestAmong(storage: Storage, folders: readonly string[]): Promise<string | null> {
  for (const name of folders.toSorted().reverse().slice(0, foldersMax))
    if (await hasManifest(storage.within(name)).catch(() => false)) return name
  return null
}

export const hasManifest = async (storage: Storage) => (await storage.names()).includes(manifestName)

/** Writes the steps of one attempt, one at a time. */
export class StepWriter {
  private readonly storage: Storage
  private readonly facts: Omit<Manifest, 'shards'>
  private next: number
  private waiting: ShardEntry[] | null = null
  private last = Promise.resolve()

  /** `names` are the files that the directory had before. */
  constructor(storage: Storage, names: readonly string[], facts: Omit<Manifest, 'shards'>) {
    this.storage = storage
    this.facts = facts
    this.next = (stepsAmong(names).at(-1) ?? -1) + 1
  }

  /** Locks out any other process. Files may be deleted only afterward. Throws TakenOver. */
  async begin(): Promise<void> {
    await this.save()
    if (!(await hasManifest(this.storage))) return
    await this.storage.remove([stepName(this.next - 1)]).catch(() => {})
    throw new TakenOver(this.storage)
  }

  /** Writes the manifest. Throws TakenOver. */
  async complete(manifest: Manifest): Promise<void> {
    await writeManifest(this.storage, manifestName, manifest)
    if (!stepsAmong(await this.storage.names()).some(step => step >= this.next)) return
    // The other process may be replacing the files that this manifest lists.
    await this.storage.remove([manifestName])
    throw new TakenOver(this.storage)
  }

  /** Calls share a step while an earlier one is being written. Rejects with TakenOver once another process has taken over. */
  save(...shards: readonly ShardEntry[]): Promise<void> {
    if (this.waiting === null) {
      const batch: ShardEntry[] = []
      this.waiting = batch
      this.last = this.last.then(() => {
        this.waiting = null
        const step = { ...this.facts, advanced: new Date().toISOString(), shards: batch }
        return writeManifest(this.storage, stepName(this.next++), step)
      })
    }
    this.waiting.push(...shards)
    return this.last
  }

  /** Resolves when no step is being written. */
  async settled(): Promise<void> {
    await this.last.catch(() => {})
  }
}
