import { randomBytes } from 'node:crypto'
import { closeSync, openSync, statSync, unlinkSync, writeSync } from 'node:fs'
import { constants } from 'node:os'
import { join } from 'node:path'
import { isNoSpace } from '../../no-space.ts'

/** MDB_MAP_FULL from lmdb.h. LMDB errors carry either its own codes or errno values. */
const mapFull = -30_792
/** A disk that cannot take this much counts as full. A short write leaves practically no space. */
const probeBytes = 1024 * 1024

/**
 * Whether work on the environment at `path` failed for lack of space. Such a transaction has changed nothing, because
 * LMDB writes new pages beside the live ones and switches to them last. Even if it was the sync that failed, a retry
 * rewrites every page that may have been lost, so this is the one failed sync that is safe to retry.
 *
 * LMDB reports both a short write and a failed sync as EIO. Unless space is still lacking, the answer is `maybe`,
 * because space can have been freed since the write, for example by the release of the reserve.
 */
export function lackedSpace(error: unknown, path: string): 'yes' | 'maybe' | 'no' {
  if (!(error instanceof Error)) return 'no'
  const { code } = error as { code?: unknown }
  if (isNoSpace(error) || code === mapFull) return 'yes'
  if (code !== constants.errno.EIO) return 'no'
  try {
    probeGrowth(path)
  } catch (probeError) {
    if (isNoSpace(probeError)) return 'yes'
  }
  return 'maybe'
}

/** Makes a scratch file grow as the state file would. The free space shows neither a quota nor a file size limit. */
function probeGrowth(path: string): void {
  const { size } = statSync(join(path, 'data.mdb'))
  // Each worker needs its own name. A compressing file system would allocate no space for zeroes.
  const scratch = join(path, `probe-${randomBytes(4).toString('hex')}`)
  const bytes = randomBytes(probeBytes)
  const file = openSync(scratch, 'wx')
  try {
    unlinkSync(scratch)
    for (let at = 0; at < bytes.length; ) at += writeSync(file, bytes, at, bytes.length - at, size + at)
  } finally {
    closeSync(file)
  }
}
