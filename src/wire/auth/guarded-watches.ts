/** Applies a caller's rights to its watches of keys and geo objects, which end within a second after a right is revoked. */
import type { GeoWatchService, OpenWatch, WatchResult, WatchService } from '../../cluster/node/watch/ports.ts'
import type { Checks } from './checks.ts'
import { keyObject, objectOf } from './rules/rights.ts'

type Changes = Extract<WatchResult, { readonly kind: 'changes' }>

/** The longest time for which a waiting watch does not check its rights. */
const watchCheckMs = 1_000

export function guardedWatches(watches: WatchService, { authorize, guard }: Checks): WatchService {
  return {
    async open(options) {
      const { key, database = 0 } = options
      const check = () => {
        if (key !== null && database !== 'all') authorize('read', keyObject(database, key))
        else guard.rights()
      }
      check()
      return checkedWatch(await watches.open(options), check, update => {
        const rights = guard.rights()
        // A prefix watch leaves out the keys that the caller may not read. Its cursor still advances.
        const changes = update.changes.filter(each =>
          rights.may('read', keyObject(each.database ?? 0, each.key)),
        )
        // An empty message would reveal that a hidden key with the prefix has changed.
        return changes.length === 0 ? { kind: 'idle' } : { ...update, changes }
      })
    },
  }
}

export function guardedGeoWatches(geoWatches: GeoWatchService, { authorize }: Checks): GeoWatchService {
  return {
    async open(options) {
      const check = () => authorize('read', objectOf('geo', options.namespace))
      check()
      return checkedWatch(await geoWatches.open(options), check, update => update)
    },
  }
}

/** `check` throws if the right has been revoked. */
function checkedWatch(
  watch: OpenWatch,
  check: () => void,
  visible: (update: Changes) => WatchResult,
): OpenWatch {
  return {
    get cursor() {
      return watch.cursor
    },
    async next(bytesMax, waitMs) {
      check()
      // This method waits only once, and leaves repeating to the caller. A closed watch returns `idle` at once, so a loop here would block
      // the thread.
      const update = await watch.next(bytesMax, Math.min(watchCheckMs, waitMs))
      check()
      return update.kind === 'changes' ? visible(update) : update
    },
    close: () => watch.close(),
  }
}
