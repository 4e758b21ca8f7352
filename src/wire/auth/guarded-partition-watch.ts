import type { PartitionWatch } from '../../cluster/node/streams/ports.ts'
import type { PartitionLocation } from '../../core/metadata/partition-slots.ts'
import { type Guard, onRulesChange } from './guard.ts'

/** A watch outlives the request that adds a partition, so `authorize` runs again for all of them when the rules change. */
export function guardedPartitionWatch(
  watch: PartitionWatch,
  authorize: (location: PartitionLocation) => void,
  guard: Guard,
): PartitionWatch {
  let stop: (() => void) | null = null
  return {
    add(location, onChange) {
      authorize(location)
      const watched = watch.add(location, onChange)
      stop ??= onRulesChange(guard, () => watch.review(authorize))
      return watched
    },
    delete: partition => watch.delete(partition),
    confirm: timeoutMs => watch.confirm(timeoutMs),
    review: check => watch.review(check),
    close() {
      stop?.()
      watch.close()
    },
  }
}
