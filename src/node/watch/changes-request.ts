import type { Change, Target } from '../../keyspace/watch/changes.ts'

/**
 * WATCH.READ: what one node asks another that has a replica of a shard, for the changes after an entry. With `waitMs` it is
 * answered when there is one that fits, or when the time is over.
 */
export interface ChangesRequest {
  readonly shard: number
  /** Index of an entry; -1: only where the replica stands. */
  readonly after: number
  readonly target: Target
  readonly bytesMax: number
  readonly waitMs: number
}

export interface ChangesAnswer {
  /** The replica has what came after this; where that is past `after`, nothing was read. */
  readonly start: number
  /** Its last entry. */
  readonly end: number
  readonly changes: readonly Change[]
  /** All up to here is in `changes`. */
  readonly upTo: number
}

/** A `ChangesAnswer` as it is sent between nodes. */
export interface ChangesJson extends Omit<ChangesAnswer, 'changes'> {
  readonly changes: readonly (Omit<Change, 'value'> & { readonly value?: string })[]
}

/**
 * Keys and values in base64. Keys are texts with a char a byte, of which JSON would make up to six: an entry's changes go
 * into one answer, and 4 MiB of them must fit into a message between nodes.
 */
export function writeAnswer({ changes, ...rest }: ChangesAnswer): ChangesJson {
  return {
    ...rest,
    changes: changes.map(({ key, value, ...change }) => ({
      ...change,
      key: Buffer.from(key, 'latin1').toString('base64'),
      ...(value === null ? {} : { value: Buffer.from(value).toString('base64') }),
    })),
  }
}

/** Returns null for a malformed response. */
export function readAnswer({ start, end, upTo, changes }: ChangesJson): ChangesAnswer | null {
  if (![start, end, upTo].every(Number.isSafeInteger) || !Array.isArray(changes)) return null
  return {
    start,
    end,
    upTo,
    changes: (changes as ChangesJson['changes']).map(({ key, value, ...change }) => ({
      ...change,
      key: Buffer.from(key, 'base64').toString('latin1'),
      value: value === undefined ? null : Buffer.from(value, 'base64'),
    })),
  }
}
