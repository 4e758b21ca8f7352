/** Applies a caller's rights to the invalidations of its cache. */
import { hasCode } from '../../base/errors.ts'
import type { TrackingService } from '../../cluster/node/tracking/ports.ts'
import { type Guard, onRulesChange } from './guard.ts'
import { keyObject, noRights, type Rights } from './rules/rights.ts'

/**
 * Changes of keys that the caller may not read are left out. It may have cached such a key under earlier rules, so every
 * change of the rules invalidates everything.
 */
export function guardedTracking(
  tracking: TrackingService,
  guard: Pick<Guard, 'rights' | 'changed'>,
): TrackingService {
  const currentRights = (): Rights => {
    try {
      return guard.rights()
    } catch (error) {
      if (!hasCode(error)) throw error
      return noRights
    }
  }
  return {
    open(listener) {
      const stop = onRulesChange(guard, () => listener.lost())
      const tracker = tracking.open({
        changed(changes) {
          const rights = currentRights()
          const readable = changes.filter(({ key, database = 0 }) =>
            rights.may('read', keyObject(database, key)),
          )
          if (readable.length > 0) listener.changed(readable)
        },
        evicted: keys => listener.evicted(keys),
        lost: () => listener.lost(),
      })
      return {
        ...tracker,
        close() {
          stop()
          tracker.close()
        },
      }
    },
  }
}
