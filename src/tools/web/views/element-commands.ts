/**
 * The commands that add, change and remove one element of a collection. The reads here need not be atomic with the writes,
 * because the writes are applied only if the key has not changed since before the reads.
 */
import type { JsonBytes } from '../../../base/api/json/bytes.ts'
import { run } from '../api.ts'
import type { Row } from './collection.tsx'
import { type Commands, isSame } from './editor.tsx'

export interface Element {
  readonly cells: Row
  readonly index: number
}

export interface ElementCommands {
  readonly noun: string
  readonly labels: readonly string[]
  /** Elements are addressed by index, so a write without the check could hit another one. */
  readonly isPositional?: true
  /** `old` is null for a new element. The new one is written first, so that the key never is empty and keeps its expiry. */
  readonly save: (key: JsonBytes, cells: Row, old: Element | null) => Promise<Commands>
  readonly remove: (key: JsonBytes, old: Element) => Commands
}

/** For the types whose elements are named by their first cell. */
function named(
  noun: string,
  labels: readonly string[],
  [exists, remove]: readonly [string, string],
  write: (key: JsonBytes, cells: Row, old: Element | null) => Promise<JsonBytes[]> | JsonBytes[],
): ElementCommands {
  return {
    noun,
    labels,
    remove: (key, old) => [[remove, key, old.cells[0]!]],
    async save(key, cells, old) {
      const isNewName = !isSame(cells[0], old?.cells[0])
      if (isNewName) {
        const { type, reply } = await run([exists, key, cells[0]!])
        if (type !== 'nil' && reply !== 0 && reply !== false) throw new Error(`This ${noun} already exists.`)
      }
      const removal = isNewName && old !== null ? this.remove(key, old) : []
      return [await write(key, cells, old), ...removal]
    },
  }
}

/** HSET would remove the expiry of the field. */
async function setField(key: JsonBytes, cells: Row, old: Element | null): Promise<JsonBytes[]> {
  if (old === null) return ['HSET', key, ...cells]
  const [atMs] = (await run(['HPEXPIRETIME', key, 'FIELDS', '1', old.cells[0]!])).reply as [number | string]
  if (Number(atMs) === -2) throw new Error('This field has expired, or another client has deleted it.')
  if (Number(atMs) === -1) return ['HSET', key, ...cells]
  return ['HSETEX', key, 'PXAT', String(atMs), 'FIELDS', '1', ...cells]
}

export const elementCommands: Readonly<Record<string, ElementCommands>> = {
  hash: named('field', ['Field', 'Value'], ['HEXISTS', 'HDEL'], setField),
  set: named('member', ['Member'], ['SISMEMBER', 'SREM'], (key, cells) => ['SADD', key, ...cells]),
  zset: named('member', ['Member', 'Score'], ['ZSCORE', 'ZREM'], (key, [member, score]) => [
    'ZADD',
    key,
    score!,
    member!,
  ]),
  list: {
    noun: 'element',
    labels: ['Element'],
    isPositional: true,
    save: async (key, cells, old) => [
      old === null ? ['RPUSH', key, ...cells] : ['LSET', key, String(old.index), ...cells],
    ],
    remove(key, { index }) {
      // LREM removes by value, so the element first gets a value that no other has.
      const unique = `removed ${crypto.getRandomValues(new Uint32Array(4)).join('-')}`
      return [
        ['LSET', key, String(index), unique],
        ['LREM', key, '1', unique],
      ]
    },
  },
}
