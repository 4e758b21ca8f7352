import { descendantsOf } from '../../../base/api/slot.ts'
import { notReady, RoundhouseError } from '../../../base/errors.ts'
import { type Bytes, fromLatin1, toLatin1 } from '../../../base/lib/bytes.ts'
import type { Clock } from '../../../base/lib/clock.ts'
import { visitEach } from '../../../base/lib/fan-out.ts'
import { inParallel } from '../../../base/lib/in-parallel.ts'
import { turnBudgetOf } from '../../../base/lib/turn-budget.ts'
import type { ListItem } from '../../../core/commands/command.ts'
import { type AreaCursor, readAreaCursor, writeAreaCursor } from '../../../core/commands/geo/area-cursor.ts'
import { checkNamespace, positionText, readAreaQuery } from '../../../core/commands/geo/arguments.ts'
import type { Area } from '../../../core/geometry/area.ts'
import { movementsOf, readMovement } from '../../../core/keyspace/geo/movements.ts'
import type { Change } from '../../../core/keyspace/watch/changes.ts'
import { Component } from '../part.ts'
import { type OwnCalls, runCommand } from '../ports.ts'
import type { NodeContext } from '../routing/context.ts'
import { underOneCount } from '../routing/one-count.ts'
import type { AreaWatchOptions, GeoWatchService, OpenWatch, WatchResult } from '../watch/ports.ts'
import type { Watches } from '../watch/watches.ts'

/**
 * Watches the geo objects of a namespace relative to an area. A change's key is the object's ID, its type is `enter`,
 * `inside` or `exit`, and its value is the position as GEO.GET returns it.
 *
 * A watch can start with the existing objects. They are sent shard by shard, followed by the changes after the revision at
 * which each was read, so no object is missed or reported twice.
 */
export interface GeoWatchesOptions extends OwnCalls, Pick<NodeContext, 'clock' | 'sharding'> {
  /** The watches of object movements. */
  readonly watches: Pick<Watches, 'open'>
}

const shardsAtOnce = 16
const pageObjects = 10_000

/** A shard's objects after the ID `behind` (or from the first, if it is null) were sent as of `revision`. */
interface Given {
  readonly behind: string | null
  readonly revision: number
}

/** What has been sent of a shard. `cursor` is null once that is everything. */
interface Delivery {
  readonly given: Given[]
  cursor: Omit<AreaCursor, 'shard'> | null
}

export class GeoWatches extends Component<GeoWatchesOptions> implements GeoWatchService {
  async open(options: AreaWatchOptions): Promise<OpenWatch> {
    const { namespace, area, from, onObjects, isPrompt, isBlocked, signal } = options
    checkNamespace(namespace)
    const query = readAreaQuery(area)
    const { watches, clock } = this.options
    const given = onObjects === undefined ? null : await this.deliver(namespace, area, onObjects, signal)
    const positions = given && new Map(given.map(([first], shard) => [shard, first!.revision]))
    const watch = await watches.open({
      key: null,
      prefix: fromLatin1(movementsOf(toLatin1(namespace))),
      isSpread: true,
      isPrompt,
      isBlocked,
      from: positions ?? from,
      ...(signal === undefined ? {} : { signal }),
    })
    return relativeTo(query.area, watch, given, clock)
  }

  private async deliver(
    namespace: Bytes,
    area: readonly Bytes[],
    onObjects: NonNullable<AreaWatchOptions['onObjects']>,
    signal: AbortSignal | undefined,
  ): Promise<Given[][]> {
    const deliverPage = async (shard: number, delivery: Delivery) => {
      const cursor = { ...delivery.cursor!, shard }
      const words = [namespace, ...area, 'LIMIT', pageObjects, 'CURSOR', writeAreaCursor(cursor)]
      const { reply } = await runCommand(this.options, 'GEO.WITHIN', words, { shard, signal })
      if (reply.kind !== 'list' || reply.cursor === undefined)
        throw new RoundhouseError('UNSUPPORTED_ENTRY', { what: 'the response of another node' })
      const next = readAreaCursor(reply.cursor)
      // If the revision differs from that of the previous page, the shard's leader has changed.
      if (delivery.given.at(-1)?.revision !== next.view)
        delivery.given.push({ behind: cursor.after && toLatin1(cursor.after), revision: next.view! })
      delivery.cursor = next.shard === shard ? next : null
      if (reply.items.length > 0)
        await onObjects(reply.items as readonly Required<Pick<ListItem, 'key' | 'value'>>[])
    }
    let all: Delivery[] = [{ given: [], cursor: { after: null, view: 0 } }]
    return await underOneCount(this.options, async sharding => {
      const times = Math.log2(sharding.shardCount / all.length)
      // Both children continue where their parent has stopped, each with a new view.
      all = descendantsOf(all.keys(), times).map(shard => {
        const { given, cursor } = all[shard >> times]!
        return { given: [...given], cursor: cursor && { after: cursor.after, view: 0 } }
      })
      const isWanted = () => signal?.aborted !== true && sharding === this.options.sharding()
      // No page may still be in flight when the children take over.
      await inParallel([...all.entries()], shardsAtOnce, async ([shard, delivery]) => {
        while (delivery.cursor !== null && isWanted()) await deliverPage(shard, delivery)
      })
      if (signal?.aborted === true) throw notReady('the caller has gone')
      return all.map(({ given }) => given)
    })
  }
}

/** `given` is by shard, under the count at which the watch was opened. */
function relativeTo(area: Area, watch: OpenWatch, given: readonly Given[][] | null, clock: Clock): OpenWatch {
  let shardCount = watch.cursor.size
  const wasGiven = (shard: number, id: string, index: number) => {
    const parts = given?.[Math.floor((shard * given.length) / shardCount)]
    const part = parts?.findLast(({ behind }) => behind === null || id > behind)
    return part !== undefined && index <= part.revision
  }
  /** Converts a movement to a change relative to the area. Returns nothing if both positions are outside it. */
  const seen = (shard: number, change: Change): Change[] => {
    const { id, to, from } = readMovement(change.key)
    const was = from !== null && area.contains(from)
    const is = to !== null && area.contains(to)
    if ((!was && !is) || wasGiven(shard, id, change.index)) return []
    const type = is ? (was ? 'inside' : 'enter') : 'exit'
    return [{ ...change, key: id, type, value: fromLatin1(positionText((to ?? from)!)) }]
  }
  return {
    get cursor() {
      return watch.cursor
    },
    async next(bytesMax: number, waitMs: number): Promise<WatchResult> {
      const untilMs = clock.now() + waitMs
      for (;;) {
        const result = await watch.next(bytesMax, Math.max(0, untilMs - clock.now()))
        if (result.kind === 'idle') {
          shardCount = watch.cursor.size
          return result
        }
        const changes: Change[] = []
        const work = visitEach(result.changes, each => changes.push(...seen(result.shard, each)))
        await turnBudgetOf(clock).run('sending changes to a watch', work)
        if (changes.length > 0) return { ...result, changes }
        if (clock.now() >= untilMs) return { kind: 'idle' }
      }
    },
    close: () => watch.close(),
  }
}
