/**
 * Limits a directory to one process, with flock(2) on the directory itself. The kernel releases the lock when the process
 * exits, even on kill -9, and it also works between containers that share a volume. It does not work across kernels: over
 * NFS, another machine's lock is invisible.
 *
 * Release 0.13.0 ignores that lock. It listens on the Unix socket `LOCK` instead, so the holder does that too,
 * by the same steps (the flag principle in Herlihy, Shavit, The Art of Multiprocessor Programming §2):
 *
 * 1. Raise a flag by listening on `LOCK.<32 digits>`.
 * 2. Connect to every other flag and then to `LOCK`, and abort if one is live. Of two contenders, the later one sees the other.
 * 3. Rename the flag to `LOCK`. That cannot hide a contender, because `LOCK` is checked after the flags.
 */
import { once } from 'node:events'
import { closeSync, lstatSync, openSync, readdirSync, renameSync, rmSync } from 'node:fs'
import { createConnection, createServer, type Server } from 'node:net'
import { join } from 'node:path'
import { systemReason } from '../base/lib/system-reason.ts'
import { tryLock } from '../base/system/libc.ts'
import { isNoSpace } from './no-space.ts'

const lockName = 'LOCK'
/** Only the holder of the flock uses this flag. A contender of release 0.13.0 yields to it, because its name is the smallest. */
const ownFlag = `${lockName}.${'0'.repeat(32)}`
/** sockaddr_un holds 104 bytes on macOS and 108 on Linux, including the NUL. Longer paths are silently truncated. */
const addressBytesMax = 103
const heldReason = 'another process holds it'

export type LockResult =
  | { readonly kind: 'locked'; release(): void }
  /** `reason` is a message for the operator that refers to the directory as "it". With `no_space`, the lock is free. */
  | { readonly kind: 'rejected' | 'no_space'; readonly reason: string }

/** Whether `name` is a lock or a flag, live or stale. */
export const isLockName = (name: string) => /^LOCK(\.[0-9a-f]{32})?$/.test(name)

class Rejected extends Error {}

/** Locks `directory`, which must exist, or returns the reason why it cannot. The lock does not keep the process alive. */
export async function lockDirectory(directory: string): Promise<LockResult> {
  const descriptor = openSync(directory, 'r')
  // A failed accept (out of descriptors) is harmless: the socket keeps listening.
  const server = createServer(socket => socket.destroy()).on('error', () => {})
  const close = () => {
    // This also removes a flag that was not renamed, so it must precede the end of the flock.
    server.close()
    closeSync(descriptor)
  }
  try {
    if (!tryLock(descriptor)) throw new Rejected(heldReason)
    const isShort = Buffer.byteLength(join(directory, ownFlag)) <= addressBytesMax
    // Only Linux has a short name for every directory.
    if (!isShort && process.platform !== 'linux') return { kind: 'locked', release: close }
    await takeSocket(server.unref(), isShort ? directory : `/proc/self/fd/${descriptor}`)
    const path = join(directory, lockName)
    const { ino } = lstatSync(path)
    const release = () => {
      // Unlink before closing: once the socket is closed, `LOCK` may belong to another process.
      if (lstatSync(path, { throwIfNoEntry: false })?.ino === ino) rmSync(path)
      close()
    }
    return { kind: 'locked', release }
  } catch (error) {
    close()
    const reason =
      error instanceof Rejected ? error.message : `its lock can't be taken: ${systemReason(error)}`
    return { kind: isNoSpace(error) ? 'no_space' : 'rejected', reason }
  }
}

async function takeSocket(server: Server, directory: string): Promise<void> {
  // A full disk fails the next step, and the caller must then know that nobody else uses the directory.
  await requireDead(directory, lockName)
  const flag = join(directory, ownFlag)
  rmSync(flag, { force: true })
  await once(server.listen({ path: flag, exclusive: true }), 'listening')
  const others = readdirSync(directory).filter(
    name => isLockName(name) && name !== lockName && name !== ownFlag,
  )
  for (const name of [...others, lockName]) await requireDead(directory, name)
  renameSync(flag, join(directory, lockName))
  for (const name of others) rmSync(join(directory, name), { force: true })
}

/** The kernel completes the connect for the listener, or fails it with EAGAIN, so a stopped or busy process counts as live. */
async function requireDead(directory: string, name: string): Promise<void> {
  const path = join(directory, name)
  if (lstatSync(path, { throwIfNoEntry: false })?.isSocket() === false)
    throw new Rejected(
      `${name} in it is not a socket, so Roundhouse did not create it; move it away if it is not needed`,
    )
  const socket = createConnection({ path })
  try {
    await once(socket, 'connect')
  } catch (error) {
    const { code } = error as NodeJS.ErrnoException
    if (code === 'ECONNREFUSED' || code === 'ENOENT') return
    if (code !== 'EAGAIN') throw error
  } finally {
    socket.destroy()
  }
  throw new Rejected(name === lockName ? heldReason : 'another process is opening it')
}
