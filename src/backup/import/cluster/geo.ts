/**
 * Copies geo objects and fences. The streams of the fences are copied with the source's events, so the destination must have
 * no fence while objects are written: it would append each event a second time. Fences are therefore created last.
 */
import { bytesOfJson } from '../../../base/api/json/bytes.ts'
import type { WatchCursor } from '../../../base/api/watch-cursor.ts'
import { RoundhouseError } from '../../../base/errors.ts'
import { quote } from '../../../base/lib/bytes.ts'
import { inParallel } from '../../../base/lib/in-parallel.ts'
import { nameOf } from '../../../core/keyspace/geo/object-rows.ts'
import type { FenceLine } from '../../format/lines.ts'
import { restoreFences } from '../../restore/fences.ts'
import { batchesOf } from '../../restore/streams/restore-streams.ts'
import type { Changes } from '../source.ts'
import { namesIn } from '../streams/context.ts'
import type { Cluster } from '../streams/ports.ts'
import { callsMax, run } from '../streams/reads.ts'
import { differingObjects } from './compare.ts'
import type { Context } from './context.ts'
import { Feed } from './feed.ts'
import { namespacesOf, objectsOf } from './reads.ts'

const geoLimits = {
  /** Each has a watch, and a connection allows 1,000 concurrent calls. */
  namespacesMax: 500,
  /** The changed objects of all namespaces. A namespace whose changes do not fit is compared as a whole. */
  changedMax: 200_000,
  idsAtOnce: 2_000,
} as const

interface Followed {
  readonly feed: Feed
  /** The latin1 IDs of the changed objects, or null if any may differ. */
  changed: Set<string> | null
}

export const fenceEntry = ({ namespace, fence }: FenceLine) => Buffer.from(JSON.stringify([namespace, fence]))

/** Returns the entries of the ledger whose objects do not exist. */
export async function missingObjects(cluster: Cluster, entries: readonly Buffer[]): Promise<Buffer[]> {
  const found = await inParallel(entries, callsMax.narrow, entry => {
    const idAt = 2 + entry.readUInt16BE(0)
    return objectsOf(cluster, entry.subarray(2, idAt), [entry.subarray(idAt)])
  })
  return entries.filter((_, i) => found[i]![0] === undefined)
}

export class GeoCopy {
  private readonly context: Context
  private readonly changes: Changes
  private readonly followed = new Map<string, Followed>()
  private changedCount = 0

  constructor(context: Context, changes: Changes) {
    this.context = context
    this.changes = changes
  }

  get feeds(): Feed[] {
    return Array.from(this.followed.values(), ({ feed }) => feed)
  }

  /**
   * Watches the namespaces that have objects on either side. Any other was equal in the last call, which followed `from`, so
   * a watch from there misses nothing. With `isUnknown`, nothing is known about the destination's objects.
   */
  async discover(from: WatchCursor, isUnknown = false): Promise<void> {
    const { source, target, signal } = this.context
    const namespaces = await namespacesOf(source, target)
    if (namespaces.size > geoLimits.namespacesMax) {
      const why = `more than ${geoLimits.namespacesMax} geo namespaces cannot be followed; use backup and restore`
      throw new RoundhouseError('IMPORT', { source: `${source.address}`, why })
    }
    for (const [name, { feed }] of this.followed)
      if (!namespaces.has(name) && this.followed.delete(name)) feed.close()
    for (const name of namespaces) {
      const known = this.followed.get(name)
      if (known !== undefined && isUnknown) known.changed = null
      if (known !== undefined) continue
      const onGap = () => {
        followed.changed = null
      }
      const onChange = (id: Buffer) => {
        if (this.changedCount >= geoLimits.changedMax) return onGap()
        const before = followed.changed?.size ?? 0
        this.changedCount += (followed.changed?.add(id.toString('latin1')).size ?? 0) - before
      }
      const options = {
        namespace: Buffer.from(name, 'latin1'),
        signal,
        onChange,
        onGap,
        onFailure: this.changes.fail,
      }
      const followed: Followed = {
        feed: new Feed(source, from, options),
        changed: isUnknown ? null : new Set(),
      }
      this.followed.set(name, followed)
    }
  }

  /** Copies the objects whose changes have been reported. Returns false if a namespace has failed. */
  async copy(): Promise<boolean> {
    this.changedCount = 0
    let isComplete = true
    for (const [name, followed] of this.followed) {
      const { changed } = followed
      followed.changed = new Set()
      const namespace = Buffer.from(name, 'latin1')
      const copy = () => this.copyChanged(namespace, changed).then(() => true)
      if (await this.context.failures.attempt(`geo namespace ${quote(namespace)}`, copy)) continue
      followed.changed = null
      isComplete = false
    }
    return isComplete
  }

  private async copyChanged(namespace: Buffer, changed: Followed['changed']): Promise<void> {
    if (changed === null)
      for await (const page of differingObjects(this.context, namespace))
        await this.copyObjects(
          namespace,
          page.map(({ id }) => id),
        )
    for (const some of batchesOf([...(changed ?? [])], geoLimits.idsAtOnce))
      await this.copyObjects(
        namespace,
        some.map(id => Buffer.from(id, 'latin1')),
      )
  }

  private async copyObjects(namespace: Buffer, ids: readonly Buffer[]): Promise<void> {
    const { source, target, ledger, signal } = this.context
    const objects = await objectsOf(source, namespace, ids)
    signal.throwIfAborted()
    // The ledger has the name that an object has in a backup's rows.
    const prefix = Buffer.from(nameOf(namespace.toString('latin1')), 'latin1')
    const entries = ids.map(id => Buffer.concat([prefix, id]))
    await ledger.add(
      'geo',
      entries.filter((_, i) => objects[i] !== undefined),
    )
    await inParallel([...ids.entries()], callsMax.narrow, async ([i, id]) => {
      const words = objects[i]?.split(' ')
      if (words?.length === 3) words.splice(2, 0, 'PXAT')
      if (words !== undefined) await run(target, 'GEO.SAVE', [namespace, id, ...words])
    })
    const deleted = await ledger.among(
      'geo',
      entries.filter((_, i) => objects[i] === undefined),
    )
    const removals = await inParallel(deleted, callsMax.narrow, entry =>
      run<number>(target, 'GEO.DELETE', [namespace, entry.subarray(prefix.length)]),
    )
    await ledger.remove('geo', deleted)
    // An object that has expired is gone on both sides.
    if (objects.some(Boolean) || removals.some(count => count > 0))
      this.changes.copied(`geo namespace ${quote(namespace)}`)
  }

  async createFences(fences: readonly FenceLine[]): Promise<void> {
    const { target, ledger, failures } = this.context
    await ledger.add('fences', fences.map(fenceEntry))
    for (const each of fences)
      await failures.attempt(`fence ${each.fence} in ${JSON.stringify(each.namespace)}`, () =>
        restoreFences([each], { run: (command, args) => run(target, command, args) }, 'replace'),
      )
  }

  /** Deletes the fences that an earlier drain has created. */
  async deleteFences(): Promise<void> {
    const { target, ledger } = this.context
    for (const entry of await namesIn(ledger, 'fences')) {
      const [namespace, fence] = JSON.parse(String(entry))
      await run(target, 'GEO.FENCE.DELETE', [bytesOfJson(namespace)!, fence])
      await ledger.remove('fences', [entry])
    }
  }
}
