import { setMaxListeners } from 'node:events'
import type { PartitionLocation } from '../metadata/partition-slots.ts'
import type { PartitionWatch } from '../node/streams/ports.ts'
import type { Guard } from './guard.ts'

/** A watch outlives the request that adds a partition, so `authorize` runs again for all of them when the rules change. */
export function guardedPartitionWatch(
  watch: PartitionWatch,
  authorize: (location: PartitionLocation) => void,
  guard: Guard,
): PartitionWatch {
  let rules: AbortSignal | null = null
  const awaitRules = () => {
    rules = guard.changed()
    setMaxListeners(0, rules)
    rules.addEventListener('abort', rulesChanged)
  }
  const rulesChanged = () => {
    awaitRules()
    watch.review(authorize)
  }
  return {
    add(location, onChange) {
      authorize(location)
      const watched = watch.add(location, onChange)
      if (rules === null) awaitRules()
      return watched
    },
    delete: partition => watch.delete(partition),
    confirm: timeoutMs => watch.confirm(timeoutMs),
    review: check => watch.review(check),
    close() {
      rules?.removeEventListener('abort', rulesChanged)
      watch.close()
    },
  }
}
