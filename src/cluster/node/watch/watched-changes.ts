import type { ChangeRing } from '../../../core/keyspace/watch/changes.ts'
import type { Replica } from '../../shard/replica/replica.ts'

/** A kind of change: the ring in which a replica records it, and the peer method that reads it. */
export interface WatchedChanges {
  readonly method: 'WATCH.READ' | 'WATCH.THINGS'
  readonly ringOf: (replica: Replica) => ChangeRing
}

export const changesOfKeys: WatchedChanges = {
  method: 'WATCH.READ',
  ringOf: replica => replica.changes,
}

export const geoChanges: WatchedChanges = {
  method: 'WATCH.THINGS',
  ringOf: replica => replica.movements,
}
