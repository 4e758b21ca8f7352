import type { ChangeRing } from '../../keyspace/watch/changes.ts'
import type { Replica } from '../../shard/replica.ts'

/** What can be watched: where a replica notes it, and by which method nodes ask each other for it. */
export interface WatchedChanges {
  readonly method: 'WATCH.READ' | 'WATCH.THINGS'
  readonly ringOf: (replica: Replica) => ChangeRing
}

export const changesOfKeys: WatchedChanges = {
  method: 'WATCH.READ',
  ringOf: replica => replica.changes,
}

export const changesOfThings: WatchedChanges = {
  method: 'WATCH.THINGS',
  ringOf: replica => replica.movements,
}
