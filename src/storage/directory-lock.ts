/**
 * Limits a directory to one process. The holder listens on the Unix socket `LOCK` in the directory. The kernel closes
 * the socket when the process exits, even on kill -9. It finds the socket by inode, so the lock also works between
 * containers that share a volume, unlike process ids or abstract socket names. It does not work across kernels: over
 * NFS, another machine's lock looks dead.
 *
 * No system call atomically detects a dead `LOCK` and replaces it, so a single check is not enough. Contenders use the
 * flag principle (Herlihy, Shavit, The Art of Multiprocessor Programming §2):
 *
 * 1. Raise a flag by listening on `LOCK.<random>`.
 * 2. List the directory, and connect to every other flag and then to `LOCK`.
 * 3. If all are dead, rename the flag to `LOCK`. If `LOCK` is live, abort. If another flag is live, the greater name
 *    aborts, and the smaller one waits for it to disappear and checks again.
 *
 * Of two contenders, the later one checks after both flags are up and sees the other, so they cannot both succeed. A
 * rename cannot hide a contender, because `LOCK` is checked after the flags. The smallest flag yields only to a holder,
 * so one contender wins. A flag that is bound but not yet listening looks dead, and a holder may remove it. Its owner
 * then finds that holder or, if the holder has died, finds no flag to rename, and aborts.
 */
import { once } from 'node:events'
import { lstatSync, mkdtempSync, readdirSync, renameSync, rmSync, type Stats, symlinkSync } from 'node:fs'
import { createConnection, createServer, type Server, type Socket } from 'node:net'
import { tmpdir } from 'node:os'
import { join, resolve } from 'node:path'
import type { Random } from '../base/lib/prng.ts'
import { systemReason } from '../base/lib/system-reason.ts'
import { isNoSpace } from './no-space.ts'

export const lockName = 'LOCK'
const flagPattern = /^LOCK\.[0-9a-f]{32}$/
/** sockaddr_un holds 108 bytes on Linux and 104 elsewhere, including the NUL. Longer paths are silently truncated. */
const addressBytesMax = process.platform === 'linux' ? 107 : 103
/** The most contenders that may wait on one flag. */
const waitersMax = 256
const heldReason = 'another process holds it'

export type LockResult =
  | { readonly kind: 'locked'; release(): void }
  /** `reason` is a message for the operator that refers to the directory as "it". */
  | { readonly kind: 'rejected'; readonly reason: string }
  /** The lock is free, but the disk has no space for it. */
  | { readonly kind: 'no_space'; readonly reason: string }

/** Whether `name` is a lock or a flag, live or stale. */
export function isLockName(name: string): boolean {
  return name === lockName || flagPattern.test(name)
}

/**
 * Locks `directory`, which must exist, or returns the reason why it cannot. The lock does not keep the process alive.
 * `waitMsMax` limits the wait for a contender that makes no progress, such as a stopped process.
 */
export async function lockDirectory(
  directory: string,
  random: Random,
  { waitMsMax = 5_000 }: { readonly waitMsMax?: number } = {},
): Promise<LockResult> {
  const flag = `${lockName}.${Buffer.from(random.bytes(16)).toString('hex')}`
  let sockets: SocketDirectory
  try {
    sockets = socketDirectory(directory, flag)
  } catch (error) {
    return {
      kind: 'rejected',
      reason: `its path is too long for a socket, and a shorter link can't be created: ${systemReason(error)}`,
    }
  }
  try {
    return await lockThrough(directory, sockets.prefix, flag, waitMsMax)
  } finally {
    sockets.remove()
  }
}

/** Sockets are opened under `prefix`, which resolves to `directory`. */
async function lockThrough(
  directory: string,
  prefix: string,
  flag: string,
  waitMsMax: number,
): Promise<LockResult> {
  const waiters = new Set<Socket>()
  let isHeld = false
  const server = createServer(socket => {
    socket.on('error', () => {})
    if (isHeld) {
      socket.destroy()
      return
    }
    waiters.add(socket)
    socket.once('close', () => waiters.delete(socket))
  })
  server.maxConnections = waitersMax
  const dismissWaiters = () => {
    for (const socket of waiters) socket.destroy()
  }
  const end = () => {
    server.close()
    dismissWaiters()
  }

  try {
    await listen(server, join(prefix, flag))
  } catch (error) {
    const reason = `its lock socket can't be created: ${systemReason(error)}`
    if (!isNoSpace(error)) return { kind: 'rejected', reason }
    const holder = await connect(join(prefix, lockName))
    if (holder.kind === 'alive') holder.socket.destroy()
    return holder.kind === 'dead' ? { kind: 'no_space', reason } : { kind: 'rejected', reason: heldReason }
  }
  const withdraw = () => {
    rmSync(join(directory, flag), { force: true })
    end()
  }
  try {
    const outcome = await checkContenders(directory, prefix, flag, waitMsMax)
    if (outcome.kind === 'rejected') {
      withdraw()
      return outcome
    }
    renameSync(join(directory, flag), join(directory, lockName))
    isHeld = true
    dismissWaiters()
    for (const name of outcome.dead) rmSync(join(directory, name), { force: true })
    const own = lstatSync(join(directory, lockName))
    return {
      kind: 'locked',
      release() {
        // Unlink before closing: once the socket is closed, `LOCK` may belong to another process.
        if (isSameFile(own, statOf(join(directory, lockName)))) rmSync(join(directory, lockName))
        end()
      },
    }
  } catch (error) {
    withdraw()
    const { code } = error as NodeJS.ErrnoException
    if (code === 'ENOENT') return { kind: 'rejected', reason: 'another process took its lock meanwhile' }
    return { kind: 'rejected', reason: `its lock can't be taken: ${systemReason(error)}` }
  }
}

/** Probes all other contenders until all of them are dead, or one takes precedence. */
async function checkContenders(
  directory: string,
  prefix: string,
  own: string,
  waitMsMax: number,
): Promise<{ kind: 'alone'; dead: string[] } | { kind: 'rejected'; reason: string }> {
  const rejection = (reason: string) => ({ kind: 'rejected', reason }) as const
  const deadline = performance.now() + waitMsMax
  for (;;) {
    const dead: string[] = []
    let waited = false
    for (const name of [...flagsIn(directory).filter(name => name !== own), lockName]) {
      const path = join(directory, name)
      const found = statOf(path)
      if (found !== null && !found.isSocket()) {
        return rejection(
          `${name} in it is not a socket, so Roundhouse did not create it; move it away if it is not needed`,
        )
      }
      const probe = await connect(join(prefix, name))
      if (probe.kind === 'dead') {
        if (name !== lockName) dead.push(name)
        continue
      }
      if (probe.kind === 'unknown')
        return rejection(`the state of ${name} in it can't be determined: ${probe.reason}`)
      waited = true
      if (probe.kind === 'leaving') continue
      if (name === lockName || name < own) {
        if (probe.kind === 'alive') probe.socket.destroy()
        return rejection(name === lockName ? heldReason : 'another process is opening it')
      }
      const isGone =
        probe.kind === 'alive' && (await isClosedWithin(probe.socket, deadline - performance.now()))
      if (!isGone) return rejection('another process is opening it and has stalled')
    }
    if (!waited) return { kind: 'alone', dead }
    if (performance.now() > deadline) return rejection('other processes keep competing for its lock')
  }
}

interface SocketDirectory {
  readonly prefix: string
  remove(): void
}

/** Returns the directory, or a short symlink to it if its path is too long for a socket address. */
function socketDirectory(directory: string, longestName: string): SocketDirectory {
  const isFit = (prefix: string) => Buffer.byteLength(join(prefix, longestName)) <= addressBytesMax
  if (isFit(directory)) return { prefix: directory, remove() {} }
  const draft = (parent: string) => join(parent, 'lock-')
  const parent = [tmpdir(), '/tmp'].find(each => isFit(join(`${draft(each)}XXXXXX`, 'd'))) ?? '/tmp'
  // Use a private directory, so that no other user can redirect the link.
  const baseDir = mkdtempSync(draft(parent))
  const remove = () => rmSync(baseDir, { recursive: true, force: true })
  try {
    const prefix = join(baseDir, 'd')
    symlinkSync(resolve(directory), prefix)
    return { prefix, remove }
  } catch (error) {
    remove()
    throw error
  }
}

async function listen(server: Server, path: string): Promise<void> {
  server.listen({ path, exclusive: true, backlog: waitersMax })
  await once(server, 'listening')
  // A failed accept (out of descriptors) is harmless: the socket keeps listening.
  server.on('error', () => {})
  server.unref()
}

type Probe =
  | { readonly kind: 'alive'; readonly socket: Socket }
  /** The listen backlog is full, which indicates a stopped process. */
  | { readonly kind: 'unresponsive' }
  /** The socket closed during the connect. Check again. */
  | { readonly kind: 'leaving' }
  | { readonly kind: 'dead' }
  | { readonly kind: 'unknown'; readonly reason: string }

/** The kernel completes the connect for the listener, so a stopped or busy process counts as alive. */
function connect(path: string): Promise<Probe> {
  return new Promise(settle => {
    const socket = createConnection({ path })
    socket.once('connect', () => settle({ kind: 'alive', socket }))
    socket.on('error', (error: NodeJS.ErrnoException) => {
      const { code } = error
      if (code === 'ECONNREFUSED' || code === 'ENOENT') settle({ kind: 'dead' })
      else if (code === 'ECONNRESET') settle({ kind: 'leaving' })
      else if (code === 'EAGAIN') settle({ kind: 'unresponsive' })
      else settle({ kind: 'unknown', reason: systemReason(error) })
    })
  })
}

function isClosedWithin(socket: Socket, ms: number): Promise<boolean> {
  return new Promise(settle => {
    socket.once('close', () => settle(true))
    socket.setTimeout(Math.max(1, ms), () => {
      settle(false)
      socket.destroy()
    })
    socket.resume()
  })
}

function flagsIn(directory: string): string[] {
  return readdirSync(directory)
    .filter(name => flagPattern.test(name))
    .sort()
}

function statOf(path: string): Stats | null {
  return lstatSync(path, { throwIfNoEntry: false }) ?? null
}

function isSameFile(a: Stats, b: Stats | null): boolean {
  return b !== null && a.dev === b.dev && a.ino === b.ino
}
