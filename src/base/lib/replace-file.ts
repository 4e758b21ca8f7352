/** Replaces a file that a process of another user may depend on, as when root edits a node's users file. */
import {
  closeSync,
  constants,
  existsSync,
  fchmodSync,
  fchownSync,
  fstatSync,
  fsyncSync,
  openSync,
  realpathSync,
  renameSync,
  rmSync,
  statSync,
  writeFileSync,
} from 'node:fs'

/**
 * Gives an open file the owner, group and mode of the file at `path`, if there is one. Returns false, and changes nothing, if
 * this process may not give files to that owner.
 */
export function copyOwnership(descriptor: number, path: string): boolean {
  const wanted = statSync(path, { throwIfNoEntry: false })
  if (wanted === undefined) return true
  const { uid, gid } = fstatSync(descriptor)
  try {
    if (uid !== wanted.uid || gid !== wanted.gid) fchownSync(descriptor, wanted.uid, wanted.gid)
  } catch (error) {
    // EINVAL: the owner does not exist in this user namespace.
    if (['EPERM', 'EINVAL'].includes((error as NodeJS.ErrnoException).code ?? '')) return false
    throw error
  }
  fchmodSync(descriptor, wanted.mode & 0o777)
  return true
}

/**
 * Writes a file, which keeps its owner, group and mode. A new one is private, and a symbolic link stays a link. The change is
 * atomic, unless the owner can be kept only by writing in place.
 */
export function replaceFile(given: string, text: string): void {
  const path = existsSync(given) ? realpathSync(given) : given
  const draft = `${path}.new`
  // Remove any leftover first, so that the write never follows a link.
  rmSync(draft, { force: true })
  const descriptor = openSync(draft, 'wx', 0o600)
  try {
    writeFileSync(descriptor, text)
    const isOwnerKept = copyOwnership(descriptor, path)
    fsyncSync(descriptor)
    if (isOwnerKept) renameSync(draft, path)
    else writeFileSync(path, text)
  } finally {
    closeSync(descriptor)
    rmSync(draft, { force: true })
  }
}

/** Makes the creations, renames and removals in a directory durable. */
export function syncDirectory(path: string): void {
  const descriptor = openSync(path, constants.O_RDONLY | constants.O_DIRECTORY)
  try {
    fsyncSync(descriptor)
  } finally {
    closeSync(descriptor)
  }
}
