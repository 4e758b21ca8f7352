/**
 * Copies geo objects and fences. The streams of the fences are copied with the source's events, so the destination must have no fence while
 * objects are written: a fence would append each event a second time. Fences are therefore created last.
 *
 * The ledger has the position and expiry of each copied object. While an object is being replaced, the ledger has both the old and the new
 * values. If an object in the destination differs from those values, or is missing before it expires, a client has changed it, and the
 * import leaves it alone.
 */

import { randomUUID } from 'node:crypto'
import { isDeepStrictEqual } from 'node:util'
import { bytesOfJson } from '../../../base/api/json/bytes.ts'
import type { WatchCursor } from '../../../base/api/watch-cursor.ts'
import { importError, nullIf, RemoteError } from '../../../base/errors.ts'
import { quote, toLatin1 } from '../../../base/lib/bytes.ts'
import { inParallel } from '../../../base/lib/in-parallel.ts'
import { partsOf } from '../../../base/lib/lists.ts'
import type { FenceLine } from '../../format/lines.ts'
import { restoreFences } from '../../restore/fences.ts'
import { clocksApartMs } from '../follow/copied-keys.ts'
import type { Changes } from '../source.ts'
import type { StreamsContext } from '../streams/context.ts'
import type { Cluster, Sides } from '../streams/ports.ts'
import { callsMax, run } from '../streams/reads.ts'
import { Feed } from './feed.ts'
import { fencesOf, idsOf, namespacesOf, objectsOf, reorderingOf } from './reads.ts'

/** What the parts of one subscription share. */
export type Context = Sides & StreamsContext

const geoLimits = {
  /** Each namespace has a watch, and a source of 0.15.0 allows only 1,000 concurrent calls per connection. */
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

const objectEntry = (namespace: Buffer, id: Buffer) =>
  Buffer.from(JSON.stringify([toLatin1(namespace), toLatin1(id)]))

/**
 * Whether a copy with this position and expiry can be missing although no client has deleted it. The empty text stands for a missing
 * object.
 */
const mayBeGone = (object: string) =>
  object === '' || Number(object.split(' ')[2]) <= Date.now() + clocksApartMs

/** Returns the entries of the ledger whose objects do not exist. */
export async function missingObjects(cluster: Cluster, entries: readonly Buffer[]): Promise<Buffer[]> {
  const found = await inParallel(entries, callsMax.narrow, entry => {
    const [namespace, id] = JSON.parse(String(entry)).map((each: string) => Buffer.from(each, 'latin1'))
    return objectsOf(cluster, namespace, [id])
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
   * Watches the namespaces that have objects on either side. A namespace that is not watched yet was equal on both sides in the previous
   * call, which ran after `from`, so a watch from that cursor misses nothing. With `isUnknown`, nothing is known about the destination's
   * objects.
   */
  async discover(from: WatchCursor, isUnknown = false): Promise<void> {
    const { source, target, signal } = this.context
    const namespaces = await namespacesOf(source, target)
    if (namespaces.size > geoLimits.namespacesMax) {
      const why = `more than ${geoLimits.namespacesMax} geo namespaces cannot be followed; use backup and restore`
      throw importError(`${source.address}`, why)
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
  async copy(overwrites: boolean): Promise<boolean> {
    this.changedCount = 0
    let isComplete = true
    for (const [name, followed] of this.followed) {
      const { changed } = followed
      followed.changed = new Set()
      const namespace = Buffer.from(name, 'latin1')
      const copy = () => this.copyChanged(namespace, changed, overwrites).then(() => true)
      if (await this.context.failures.attempt(`geo namespace ${quote(namespace)}`, copy)) continue
      followed.changed = null
      isComplete = false
    }
    return isComplete
  }

  private async copyChanged(namespace: Buffer, changed: Followed['changed'], overwrites: boolean) {
    let kept: Buffer | undefined
    const copy = async (ids: readonly Buffer[], mayOverwrite = overwrites) => {
      kept = (await this.copyObjects(namespace, ids, mayOverwrite)) ?? kept
    }
    for (const side of changed === null ? [this.context.source, this.context.target] : [])
      for await (const ids of idsOf(side, namespace))
        await copy(ids, overwrites && side !== this.context.target)
    for (const some of partsOf(changed ?? [], geoLimits.idsAtOnce))
      await copy(some.map(id => Buffer.from(id, 'latin1')))
    if (kept === undefined) return
    const why = `a client has written ${quote(kept)} in the destination with other contents, or deleted it (--overwrite replaces it)`
    throw new RemoteError('MIRROR', why)
  }

  /** Returns the ID of an object that was not copied because a client has changed it, if there is one. */
  private async copyObjects(
    namespace: Buffer,
    ids: readonly Buffer[],
    overwrites: boolean,
  ): Promise<Buffer | undefined> {
    const { source, target, ledger, signal } = this.context
    const [theirs, ours] = await Promise.all([source, target].map(side => objectsOf(side, namespace, ids)))
    signal.throwIfAborted()
    const entries = ids.map(id => objectEntry(namespace, id))
    const copies = await ledger.valuesOf('objects', entries)
    const objects = ids.map((id, i) => {
      const copied = (copies[i] ?? '').split(',')
      return { id, entry: entries[i]!, wanted: theirs![i] ?? '', here: ours![i] ?? '', copied }
    })
    const differing = objects.filter(({ wanted, here }) => wanted !== here)
    const mayChange = ({ wanted, here, copied }: (typeof objects)[number]) =>
      (here ? copied.includes(here) : copied.some(mayBeGone)) || (overwrites && wanted !== '')
    const changing = differing.filter(mayChange)
    await ledger.put(
      'objects',
      changing.map(({ entry, here, wanted }) => [entry, `${here},${wanted}`]),
    )
    const replies = await inParallel(changing, callsMax.narrow, ({ id, here, wanted }) => {
      const words = wanted ? wanted.split(' ') : []
      if (words.length === 3) words.splice(2, 0, 'PXAT')
      const write = [wanted ? 'GEO.SAVE' : 'GEO.DELETE', `${2 + words.length}`, namespace, id, ...words]
      const args = [id, 'GEO.MATCH', '3', namespace, id, here, ...write]
      return target.run('ATOMIC', args).catch(nullIf('CONDITION_NOT_MET'))
    })
    // Objects that are already equal can need an update of the ledger: one that is gone on both sides is removed from it, and one whose
    // earlier write was interrupted is recorded as complete.
    const equal = objects.filter(
      each =>
        each.wanted === each.here && each.copied.join() !== each.here && (!each.here || mayChange(each)),
    )
    const own = [...changing.filter((_, i) => replies[i] !== null), ...equal]
    await ledger.put(
      'objects',
      own.map(({ entry, wanted }) => [entry, wanted || null]),
    )
    if (changing.length > 0) this.changes.copied(`geo namespace ${quote(namespace)}`)
    // These have expired since the read, or a client has changed them.
    const outdated = changing.filter((_, i) => replies[i] === null).map(({ id }) => id)
    const kept = outdated.length > 0 ? await this.copyObjects(namespace, outdated, false) : undefined
    return kept ?? differing.find(each => each.wanted && !mayChange(each))?.id
  }

  /** Adds the namespaces that the destination's user may not write to the failures. */
  async checkRights(): Promise<void> {
    for (const namespace of Array.from(this.followed.keys(), name => Buffer.from(name, 'latin1')))
      await this.context.failures.attempt(`geo namespace ${quote(namespace)}`, () =>
        run(this.context.target, 'GEO.DELETE', [namespace, randomUUID()]),
      )
  }

  /** The import has deleted its own earlier fences (`deleteFences`), so any fence that exists was created by a client. */
  async createFences(
    fences: readonly FenceLine[],
    {
      overwrites,
      mayReorderEvents = false,
    }: { readonly overwrites: boolean; readonly mayReorderEvents?: boolean },
  ): Promise<void> {
    const { target, ledger, failures } = this.context
    const existing = new Map(
      (overwrites ? [] : await fencesOf(target)).map(each => [`${fenceEntry(each)}`, each]),
    )
    for (const each of fences)
      await failures.attempt(`fence ${each.fence} in ${JSON.stringify(each.namespace)}`, async () => {
        const here = existing.get(`${fenceEntry(each)}`)
        if (isDeepStrictEqual(here, each)) return
        if (here) throw new RemoteError('MIRROR', 'a client has created it here (--overwrite replaces it)')
        const why = mayReorderEvents ? null : await reorderingOf(each, this.context)
        if (why !== null) throw new RemoteError('MIRROR', why)
        await ledger.add('fences', [fenceEntry(each)])
        await restoreFences([each], { run: (command, args) => run(target, command, args) }, 'replace')
      })
  }

  /** Deletes the fences that an earlier drain has created. */
  async deleteFences(): Promise<void> {
    const { target, ledger } = this.context
    for (const entry of await ledger.namesIn('fences')) {
      const [namespace, fence] = JSON.parse(String(entry))
      await run(target, 'GEO.FENCE.DELETE', [bytesOfJson(namespace)!, fence])
      await ledger.remove('fences', [entry])
    }
  }
}
