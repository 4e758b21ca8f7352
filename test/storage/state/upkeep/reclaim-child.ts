/** Helpers of state-space.integration.test.ts. As a program, it repacks and reclaims a directory, and then writes into the holes. */
import { writeSync } from 'node:fs'
import { LmdbStateStore } from '../../../../src/storage/state/lmdb/lmdb-state.ts'

export const meta = (index: number) => ({ index, term: 1, configuration: new Uint8Array(1) })
export const keyOf = (row: number) => `row-${String(row).padStart(5, '0')}`
export const valueAt = (row: number, bytes = 20_000) => Buffer.alloc(bytes, `${row} `)
export const addedRow = 99_999

export async function reclaim(store: LmdbStateStore, fromPage = 0): Promise<void> {
  let result = await store.upkeep.punch(fromPage)
  while (result.kind === 'more') result = await store.upkeep.punch(result.nextPage)
  if (result.kind !== 'done') throw new Error('the temporary directory does not support holes')
}

if (process.argv[2] === 'reclaim') {
  const store = new LmdbStateStore({ directory: process.argv[3]! })
  await store.upkeep.repack()
  await reclaim(store)
  store.open(1).put(keyOf(addedRow), valueAt(addedRow))
  await store.open(1).checkpoint(meta(3))
  writeSync(1, 'acknowledged')
  process.exit(0)
}
