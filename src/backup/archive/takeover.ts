/**
 * Decides whether a writer may start a new run behind the files of another.
 *
 * A cluster fences its own writers, but not those of a clone, which has the same ID. To a writer whose cluster lacks the archive's
 * last entries, a return to an old volume looks just like being such a clone. An original that is alive keeps adding files, but
 * one that is down does not. A writer with another history therefore needs both: the operator's consent, and silent storage.
 */
import type { Storage } from '../objects/storage.ts'
import { filesIn } from './names.ts'
import { paceOf } from './pace.ts'
import type { Tail } from './tail.ts'

/** The last file that a writer has stored itself. */
export interface LastStored {
  readonly run: string
  readonly throughMs: number
}

export const secondCluster = 'another cluster with the same ID, such as a clone of this one, writes to it'

export const otherHistory =
  'its archive has another history; give a clone another place for its backups, or if this cluster replaces the original, restart once with --backup-take-over'

const pollsPerSilence = 10

/**
 * A clone that starts while the original is idle has all archived entries, and continues the run like a restarted node. The
 * original then finds a later writer that its cluster has never had, although it was never silent, and takes the archive back. The
 * caller's cluster must have confirmed it as the writer after `tail` was read.
 */
export function isOriginal(tail: Tail, writer: number, last: LastStored, storage: Storage): boolean {
  const wasAlive = tail.throughMs - last.throughMs < paceOf(storage).silenceMs
  return tail.run === last.run && (tail.lastWriter.writer ?? 0) > writer && wasAlive
}

/** Resolves with whether another writer is adding files. `wait` returns false to stop watching. */
export async function hasLiveWriter(
  storage: Storage,
  { sequence }: Tail,
  wait: (ms: number) => Promise<boolean>,
): Promise<boolean> {
  for (let poll = 0; poll < pollsPerSilence; poll++) {
    if (!(await wait(paceOf(storage).silenceMs / pollsPerSilence))) break
    // A replaced writer of the same cluster can still complete one round.
    if ((filesIn(await storage.list()).at(-1)?.last ?? 0) > sequence + 1) return true
  }
  return false
}
