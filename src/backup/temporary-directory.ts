/** Space in `TMPDIR`, which in a container is often small, read-only or absent. Both functions throw BACKUP. */
import { accessSync, constants } from 'node:fs'
import { mkdtemp } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { resolve } from 'node:path'
import { RoundhouseError } from '../base/errors.ts'
import { bytesText } from '../base/lib/units.ts'
import { freeBytes } from '../base/system/free-bytes.ts'

const unusable = ({ code }: NodeJS.ErrnoException) =>
  new RoundhouseError('BACKUP', {
    directory: tmpdir(),
    why: `cannot create temporary files (${code}); set TMPDIR to a writable directory`,
  })

export function createTemporaryDirectory(purpose: string): Promise<string> {
  return mkdtemp(resolve(tmpdir(), `roundhouse-${purpose}-`)).catch(error => Promise.reject(unusable(error)))
}

export function requireTemporarySpace(bytes: number): void {
  let free: number
  try {
    free = freeBytes(tmpdir())
    // A read-only file system reports free space too.
    if (free >= bytes) accessSync(tmpdir(), constants.W_OK)
  } catch (error) {
    throw unusable(error as Error)
  }
  if (free >= bytes) return
  const why = `there is no space to prepare the restore, which needs at least ${bytesText(bytes)} and has ${bytesText(free)}; set TMPDIR to a larger disk`
  throw new RoundhouseError('BACKUP', { directory: tmpdir(), why })
}
