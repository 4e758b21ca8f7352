/** `client.election`: a lock whose holder, the leader, publishes a value that other clients can read and observe. */
import type { Decode } from '../commands/reply.ts'
import type { Input } from '../commands/table.ts'
import { toBytes } from '../core/input.ts'
import { any, optionsOf } from '../core/options.ts'
import { acquire, type LockRequest } from './acquire.ts'
import { type LeaseKey, ownerBytes, readLease } from './lease.ts'
import { LeaseMonitor } from './lease-monitor.ts'
import type { Lock } from './lock.ts'

export interface ElectionCallOptions {
  readonly signal?: AbortSignal | undefined
}

export class Election<Data> {
  private readonly request: LockRequest
  private readonly decode: Decode<Data>

  /** Use `Client.election`. */
  constructor(request: LockRequest, decode: Decode<Data>) {
    this.request = request
    this.decode = decode
  }

  /** Resolves when this candidate is the leader. Releasing the lock resigns. `value` is what observers see, such as an address. */
  async campaign(value: Input = '', options: ElectionCallOptions = {}): Promise<Lock> {
    const payload = toBytes(value, 'campaign: the value')
    return await acquire({ ...this.request, target: this.targetFor(options, 'campaign'), payload })
  }

  /** The value of the current leader, or null if there is none. */
  async leader(): Promise<Data | null> {
    return this.valueIn(await readStored(this.request.target))
  }

  /**
   * Yields the value of the current leader, and again whenever the leader changes; null means that there is none. A leader
   * that comes and goes between two reads is skipped.
   */
  async *observe(options: ElectionCallOptions = {}): AsyncGenerator<Data | null, void, void> {
    const target = this.targetFor(options, 'observe')
    const monitor = new LeaseMonitor(target, 'change')
    let isClosed = false
    const closer = {
      close: () => {
        isClosed = true
        monitor.wake()
      },
    }
    target.engine.watching(closer)
    let lastOwner: string | null | undefined
    try {
      while (!isClosed) {
        let stored: Buffer | null
        try {
          stored = await readStored(target)
          const owner = stored?.toString('latin1', 0, ownerBytes) ?? null
          if (owner === lastOwner) {
            await monitor.wait(
              stored === null ? Number.POSITIVE_INFINITY : ((await monitor.remainingMs()) ?? 0),
            )
            continue
          }
          lastOwner = owner
        } catch (error) {
          if (!isClosed) await monitor.recover(error)
          continue
        }
        yield this.valueIn(stored)
      }
    } finally {
      target.engine.unwatch(closer)
      monitor.close()
    }
  }

  private valueIn(stored: Buffer | null): Data | null {
    return stored === null ? null : this.decode(stored.subarray(ownerBytes))
  }

  private targetFor(options: ElectionCallOptions, where: string): LeaseKey {
    const { target } = this.request
    const { signal = target.signal } = optionsOf(options, { signal: any<AbortSignal>() }, where)
    return { ...target, signal }
  }
}

async function readStored(target: LeaseKey): Promise<Buffer | null> {
  const reply = await readLease(target, 'GET')
  return reply?.$case === 'value' ? reply.value : null
}
