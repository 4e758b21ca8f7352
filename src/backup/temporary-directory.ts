/** Space in `TMPDIR`, which in a container is often small, read-only or absent. The functions throw BACKUP. */
import { accessSync, constants } from 'node:fs'
import { mkdtemp } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { resolve } from 'node:path'
import { RoundhouseError } from '../base/errors.ts'
import { bytesText } from '../base/lib/units.ts'
import { freeBytes } from '../base/system/free-bytes.ts'

const failure = (why: string) => new RoundhouseError('BACKUP', { directory: tmpdir(), why })

const unusable = ({ code }: NodeJS.ErrnoException) =>
  failure(`cannot create temporary files (${code}); set TMPDIR to a writable directory`)

export const noTemporarySpace = (purpose: string) =>
  failure(`there is no space to ${purpose}; set TMPDIR to a larger disk`)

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
  const sizes = `which needs at least ${bytesText(bytes)} and has ${bytesText(free)}`
  if (free < bytes) throw noTemporarySpace(`prepare the restore, ${sizes}`)
}
