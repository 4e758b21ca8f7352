/**
 * The number of keys with an expiry, for INFO. They are counted one by one, and libraries send INFO on every new connection.
 * A large count is therefore reused for a time that grows with it, which keeps the cost per second constant.
 */
import { LRUCache } from 'lru-cache'
import type { Clock } from '../../base/lib/clock.ts'
import { execute, plainCall } from '../../cluster/node/ports.ts'
import { expiring } from '../../core/commands/server/server.ts'
import { integerBytes } from '../../core/commands/shared/integer.ts'
import { limits } from '../../core/keyspace/limits.ts'
import type { Principal } from '../auth/principal.ts'

/** Up to this many are counted for each call. */
const freshKeysMax = 500
const reuseMsPerKey = 1
/** In a database with more keys than one command may visit, only this many rows per shard are read. */
const sampledRowsMax = 100
const countsMax = 1_024

export interface CountedKeys {
  readonly database: number
  /** The number of all its keys. */
  readonly keys: number
  readonly shards?: ReadonlySet<number> | undefined
}

export class ExpiryCounts {
  private readonly clock: Clock
  private readonly recent = new LRUCache<string, { count: Promise<number | null>; untilMs: number }>({
    max: countsMax,
  })

  constructor(clock: Clock) {
    this.clock = clock
  }

  /** Resolves with null if there are too many to count, or if a shard fails. */
  async of(principal: Principal, counted: CountedKeys, timeoutMs: number): Promise<number | null> {
    const { database, keys, shards } = counted
    if (keys <= freshKeysMax) return count(principal, counted, timeoutMs)
    const key = `${database} ${shards === undefined ? 'all' : [...shards].join()} ${principal.key}`
    let known = this.recent.get(key)
    if (known === undefined || this.clock.now() >= known.untilMs) {
      const started = { count: count(principal, counted, timeoutMs), untilMs: this.clock.now() + timeoutMs }
      void started.count.then(found => {
        const visited = found ?? Math.min(keys, limits.rowsVisitedMax)
        started.untilMs = this.clock.now() + (visited <= freshKeysMax ? 0 : visited * reuseMsPerKey)
      })
      this.recent.set(key, started)
      known = started
    }
    const found = await known.count
    return found === null ? null : Math.min(found, keys)
  }
}

function count(
  { service }: Principal,
  { database, keys, shards }: CountedKeys,
  timeoutMs: number,
): Promise<number | null> {
  const rows = keys <= limits.rowsVisitedMax ? limits.rowsVisitedMax : sampledRowsMax
  return execute(service, {
    ...plainCall(expiring.name, [integerBytes(rows)], timeoutMs),
    database,
    shards,
  }).then(
    ({ reply }) => (reply.kind === 'count' ? Number(reply.count) : null),
    () => null,
  )
}
