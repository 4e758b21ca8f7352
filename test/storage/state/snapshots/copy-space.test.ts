import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { RoundhouseError } from '../../../../src/errors.ts'
import { CopySpace, copyFreeBytesMin } from '../../../../src/storage/state/snapshots/copy-space.ts'

describe('the space for a copy', () => {
  it('is tried once, and again when the disk has more of it or the replica has shrunk', async () => {
    let freeBytes = 0
    const space = new CopySpace(() => copyFreeBytesMin + freeBytes)
    /** The copy takes three fifths of the stored bytes. */
    const outcomeWith = (free: number, storedBytes: number) => {
      freeBytes = free
      let outcome = 'rejected'
      const copy = async () => {
        outcome = free >= 0.6 * storedBytes ? 'copied' : 'failed'
        if (outcome === 'failed') throw new RoundhouseError('NO_SPACE', { what: 'state', why: 'ENOSPC' })
      }
      return space.attempt(1, storedBytes, copy).then(
        () => outcome,
        error => `${outcome} ${error.code}`,
      )
    }
    assert.equal(await outcomeWith(600, 1_000), 'copied')
    assert.equal(await outcomeWith(400, 1_000), 'failed NO_SPACE')
    assert.equal(await outcomeWith(420, 1_000), 'rejected NO_SPACE')
    assert.equal(await outcomeWith(500, 1_000), 'failed NO_SPACE')
    assert.equal(await outcomeWith(500, 1_000), 'rejected NO_SPACE')
    assert.equal(await outcomeWith(500, 800), 'copied')
  })
})
