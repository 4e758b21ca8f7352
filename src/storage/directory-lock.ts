/**
 * Limits a directory to one process, with flock(2) on the directory itself. The kernel releases the lock when the process
 * exits, even on kill -9, and it also works between containers that share a volume. It does not work across kernels: over
 * NFS, another machine's lock is invisible.
 *
 * Up to 0.13.0, a node listened on the Unix socket `LOCK` instead. The directory is rejected while such a node still runs.
 */
import { once } from 'node:events'
import { closeSync, openSync, readdirSync, rmSync } from 'node:fs'
import { createConnection } from 'node:net'
import { join } from 'node:path'
import { systemReason } from '../base/lib/system-reason.ts'
import { tryLock } from '../base/system/libc.ts'

export type LockResult =
  | { readonly kind: 'locked'; release(): void }
  /** `reason` is a message for the operator that refers to the directory as "it". */
  | { readonly kind: 'rejected'; readonly reason: string }

/** Whether `name` is a socket of an earlier release. */
export const isLockName = (name: string) => /^LOCK(\.[0-9a-f]{32})?$/.test(name)

/** Locks `directory`, which must exist, or returns the reason why it cannot. The lock does not keep the process alive. */
export async function lockDirectory(directory: string): Promise<LockResult> {
  const descriptor = openSync(directory, 'r')
  let reason = 'another process holds it'
  try {
    // A socket address has only about 100 bytes, and Linux has a short name for every directory.
    const shortName = process.platform === 'linux' ? `/proc/self/fd/${descriptor}` : directory
    if (tryLock(descriptor) && (await removeDeadSockets(shortName)))
      return { kind: 'locked', release: () => closeSync(descriptor) }
  } catch (error) {
    reason = `its lock can't be taken: ${systemReason(error)}`
  }
  closeSync(descriptor)
  return { kind: 'rejected', reason }
}

/** Returns false if one is live. The kernel completes the connect, or fails it with EAGAIN, also for a stopped or busy listener. */
async function removeDeadSockets(directory: string): Promise<boolean> {
  for (const entry of readdirSync(directory, { withFileTypes: true })) {
    if (!entry.isSocket() || !isLockName(entry.name)) continue
    const path = join(directory, entry.name)
    const socket = createConnection({ path })
    try {
      await once(socket, 'connect')
      return false
    } catch (error) {
      const { code } = error as NodeJS.ErrnoException
      if (code === 'EAGAIN') return false
      if (code !== 'ECONNREFUSED' && code !== 'ENOENT') throw error
      rmSync(path, { force: true })
    } finally {
      socket.destroy()
    }
  }
  return true
}
