import type { Storage } from '../objects/storage.ts'

/** How often an archive uses its storage while nothing is written. */
export interface Pace {
  /** A round without entries is stored after this time. It shows that the writer is alive, and makes later moments restorable. */
  readonly idleMs: number
  /** A writer that has stored nothing for this long counts as stopped. */
  readonly silenceMs: number
  /** The interval at which files are merged and checked. */
  readonly upkeepMs: number
}

const local: Pace = { idleMs: 1_500, silenceMs: 15_000, upkeepMs: 20_000 }
/** An idle cluster makes about 2,100 writes and 600 listings per day. */
const remote: Pace = { idleMs: 40_000, silenceMs: 130_000, upkeepMs: 300_000 }

export const paceOf = ({ store }: Storage) => (store.isRemote ? remote : local)
