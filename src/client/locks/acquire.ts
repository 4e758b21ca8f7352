/** `client.lock` and `client.tryLock`. The protocol is described in lease.ts. */
import type { Duration, Input } from '../commands/table.ts'
import { aborted, rejectionOf } from '../core/call.ts'
import { CallError } from '../core/call-error.ts'
import type { Engine } from '../core/engine.ts'
import { toBytes } from '../core/input.ts'
import { any, duration, optionsOf } from '../core/options.ts'
import type { Deadline } from '../core/pending-call.ts'
import { Lease, type LeaseKey } from './lease.ts'
import { LeaseMonitor } from './lease-monitor.ts'
import { Lock, Moment } from './lock.ts'

export interface LockOptions {
  /**
   * The length of the lease, in milliseconds or as text such as `15s`: from 500 ms to 24 hours, 10 s by default. The lease is
   * renewed automatically, so this is how long the lock stays taken after its holder dies.
   */
  readonly ttl?: Duration | undefined
  /** Stops waiting. It has no effect once the lock is held. */
  readonly signal?: AbortSignal | undefined
}

export interface LockRequest {
  readonly target: LeaseKey
  readonly ttlMs: number
  /** Stored after the owner ID. */
  readonly payload: Buffer
}

export const leaseLimits = { ttlMsDefault: 10_000, ttlMsMin: 500, ttlMsMax: 86_400_000 } as const
const { ttlMsDefault, ttlMsMin, ttlMsMax } = leaseLimits
const lockOptions = { ttl: duration(1, ttlMsMin, ttlMsMax), signal: any<AbortSignal>() }
/** If this share of a lease has already passed when the reply arrives, too little time is left to renew it, and it is released. */
const lateShare = 2 / 3

/** Locks use the key `lock:NAME`, and elections `election:NAME`. Throws TypeError. */
export function lockRequest(
  engine: Engine,
  { timeoutMs, signal: viewSignal }: Deadline,
  kind: 'lock' | 'election',
  name: Input,
  options: LockOptions,
): LockRequest {
  const { ttl = ttlMsDefault, signal = viewSignal } = optionsOf(options, lockOptions, kind)
  const nameBytes = toBytes(name, `${kind}: the name`)
  if (nameBytes.length === 0) throw new TypeError(`${kind}: the name is empty`)
  const key = Buffer.concat([Buffer.from(`${kind}:`), nameBytes])
  const target = { engine, name: kind.toUpperCase(), key, timeoutMs, signal }
  return { target, ttlMs: ttl, payload: Buffer.alloc(0) }
}

/** The waiters of each client by key, oldest first. */
const queues = new WeakMap<Engine, Map<string, Set<LeaseMonitor>>>()

/**
 * Waits for the lock, also through failovers, until the signal aborts, the client closes, or the client has lost every node. Only the
 * oldest waiter of a client competes for the lock, so a release does not cause a request from every waiter. An error that concerns all
 * waiters reaches each of them in turn.
 */
export async function acquire(request: LockRequest): Promise<Lock> {
  const { engine, key, signal } = request.target
  const monitor = new LeaseMonitor(request.target, 'removal')
  const name = key.toString('latin1')
  const byKey = queues.get(engine) ?? new Map<string, Set<LeaseMonitor>>()
  const queue = byKey.get(name) ?? new Set<LeaseMonitor>()
  queues.set(engine, byKey.set(name, queue.add(monitor)))
  const first = () => queue.values().next().value
  let isFree = queue.size === 1
  try {
    if (!isFree && signal?.aborted !== true) await monitor.woken()
    for (;;) {
      try {
        const lock = isFree ? await tryAcquire(request) : null
        if (lock !== null) return lock
        // Waiters only read while the lock is taken: even a failed SET is a log entry.
        const remainingMs = await monitor.remainingMs()
        isFree = remainingMs === null
        if (remainingMs !== null) await monitor.wait(remainingMs)
      } catch (error) {
        await monitor.recover(error)
      }
    }
  } finally {
    monitor.close()
    const wasFirst = first() === monitor
    queue.delete(monitor)
    if (queue.size === 0) byKey.delete(name)
    else if (wasFirst) first()!.wake()
  }
}

/** Resolves with null if the lock is taken. */
export function tryAcquire(request: LockRequest): Promise<Lock | null> {
  const { engine } = request.target
  let isClosing = false
  const trying = attempt(request, () => isClosing)
  // Closing the client waits for the attempt, so that a lock that arrives meanwhile is released.
  const closer = {
    close: () => {
      isClosing = true
      return trying.catch(() => {})
    },
  }
  engine.watching(closer)
  return trying.finally(() => engine.unwatch(closer))
}

async function attempt(
  { target, ttlMs, payload }: LockRequest,
  isClosing: () => boolean,
): Promise<Lock | null> {
  const { name, signal } = target
  const lease = new Lease(target, ttlMs, payload)
  // If this release fails too, the lease expires by itself.
  const release = () => lease.release().catch(() => {})
  const sent = new Moment()
  const token = await lease.acquire().catch((error: unknown) => {
    if (error instanceof CallError && error.outcome !== 'refused') void release()
    throw error
  })
  if (token === null) return null
  const isLate = sent.elapsedMs > ttlMs * lateShare
  if (!isLate && !isClosing() && signal?.aborted !== true) return new Lock(lease, token, sent)
  await release()
  if (signal?.aborted) throw aborted(name, signal)
  if (isClosing()) throw rejectionOf(name, 'CLOSED', 'the client is closed')
  throw rejectionOf(name, 'DEADLINE', `the reply took most of the ${ttlMs} ms lease; use a longer ttl`)
}
