/**
 * Limits a directory to one process, with flock(2) on the directory itself. The kernel releases the lock when the process
 * exits, even on kill -9, and it also works between containers that share a volume. It does not work across kernels: over
 * NFS, another machine's lock is invisible.
 */
import { closeSync, openSync } from 'node:fs'
import { systemReason } from '../base/lib/system-reason.ts'
import { tryLock } from '../base/system/libc.ts'

export type LockResult =
  | { readonly kind: 'locked'; release(): void }
  /** `reason` is a message for the operator that refers to the directory as "it". */
  | { readonly kind: 'rejected'; readonly reason: string }

/** Locks `directory`, which must exist, or returns the reason why it cannot. The lock does not keep the process alive. */
export function lockDirectory(directory: string): LockResult {
  const descriptor = openSync(directory, 'r')
  let reason = 'another process holds it'
  try {
    if (tryLock(descriptor)) return { kind: 'locked', release: () => closeSync(descriptor) }
  } catch (error) {
    reason = `its lock can't be taken: ${systemReason(error)}`
  }
  closeSync(descriptor)
  return { kind: 'rejected', reason }
}
