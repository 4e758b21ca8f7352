/**
 * Decides whether to start the temporary copy of a replica (a snapshot's files). Its size is unknown until it is written, and may
 * be half that of the replica's pages, so the first attempt is always made: a move is how a full node gets space. Raft repeats a
 * failed request at every heartbeat, however, and each attempt would fill the disk again.
 */
import { isError, RoundhouseError } from '../../../errors.ts'
import { bytesText } from '../../../lib/units.ts'

/** A copy leaves this much to the journal. */
export const copyFreeBytesMin = 4 * 1024 * 1024
/** A copy is tried again once the disk has this many times the free space, relative to the replica's size. */
const retryFactor = 1.1

export class CopySpace {
  private readonly freeBytes: () => number
  /** By replica, the free bytes per stored byte with which its last copy has failed. */
  private readonly failedShares = new Map<number, number>()

  constructor(freeBytes: () => number) {
    this.freeBytes = freeBytes
  }

  /** Throws NO_SPACE if `copy` does, or would do so again. A copy is never larger than `storedBytes`, give or take its headers. */
  async attempt<T>(replica: number, storedBytes: number, copy: () => Promise<T>): Promise<T> {
    const freeBytes = this.freeBytes()
    const share = (freeBytes - copyFreeBytesMin) / Math.max(1, storedBytes)
    const noSpace = () =>
      new RoundhouseError('NO_SPACE', {
        what: `a copy of replica ${replica}`,
        why: `${bytesText(freeBytes)} are free, and the copy needs up to ${bytesText(storedBytes + copyFreeBytesMin)}`,
      })
    const failedShare = this.failedShares.get(replica)
    if (failedShare !== undefined && share < 1 && share <= Math.max(0, retryFactor * failedShare))
      throw noSpace()
    this.failedShares.delete(replica)
    try {
      return await copy()
    } catch (error) {
      if (!isError(error, 'NO_SPACE')) throw error
      this.failedShares.set(replica, share)
      throw noSpace()
    }
  }
}
