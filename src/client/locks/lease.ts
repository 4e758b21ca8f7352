/**
 * A lease is a string key with an expiry. Its value starts with a random owner ID that is unique to one attempt to acquire it:
 *
 *   acquire   SET key value NX PX ttl            the revision of this write is the fencing token
 *   renew     SET key value IFEQ value PX ttl
 *   release   DELEX key IFEQ value
 *
 * All three are linearizable, and a value is never written again once its key is gone. A successful renewal therefore proves
 * that the lease was held without interruption. Revisions of a key only increase, so each holder has a higher token than all
 * earlier holders.
 */
import { randomBytes } from 'node:crypto'
import type { CommandResponse } from '../../base/gen/clusterpb/cluster.ts'
import type { Engine } from '../core/engine.ts'
import type { Deadline } from '../core/pending-call.ts'

export interface LeaseKey extends Deadline {
  readonly engine: Engine
  /** The operation, in upper case, for error messages. */
  readonly name: string
  readonly key: Buffer
}

/** The owner ID is 32 hexadecimal digits and a space. An election stores the leader's value after it. */
export const ownerBytes = 33

export class Lease {
  readonly target: LeaseKey
  readonly ttlMs: number
  readonly value: Buffer

  constructor(target: LeaseKey, ttlMs: number, payload: Buffer) {
    this.target = target
    this.ttlMs = ttlMs
    this.value = Buffer.concat([Buffer.from(`${randomBytes(16).toString('hex')} `), payload])
  }

  /** Resolves with the fencing token, or null if the key exists. */
  async acquire(): Promise<number | null> {
    const response = await this.write('SET', [this.value, 'NX', 'PX', this.ttlMs], this.target.signal, false)
    return isDone(response) ? Number(response.revision) : null
  }

  /** Resolves with false if the lease is gone. */
  async renew(signal: AbortSignal): Promise<boolean> {
    return isDone(await this.write('SET', [this.value, 'IFEQ', this.value, 'PX', this.ttlMs], signal))
  }

  /** Has no effect on a later holder. It also runs while the client is closing. */
  async release(): Promise<void> {
    await this.write('DELEX', ['IFEQ', this.value], null)
  }

  private async write(
    command: 'SET' | 'DELEX',
    rest: readonly (Buffer | string | number)[],
    signal: AbortSignal | null,
    isCleanup = true,
  ): Promise<CommandResponse> {
    const { engine, key, timeoutMs } = this.target
    const { response } = await engine.execute({
      command,
      args: [key, ...rest.map(each => (Buffer.isBuffer(each) ? each : Buffer.from(String(each))))],
      access: 'write',
      keys: [key],
      isStale: false,
      isOrdered: false,
      // A reply that arrives after the lease would have ended is useless.
      timeoutMs: Math.min(timeoutMs, this.ttlMs),
      signal,
      isCleanup,
    })
    return response
  }
}

/** A linearizable read of the key, even on a stale view of the client. */
export async function readLease(
  { engine, key, timeoutMs, signal }: LeaseKey,
  command: 'GET' | 'PTTL',
): Promise<CommandResponse['response']> {
  const call = { command, args: [key], keys: [key], timeoutMs, signal }
  const { response } = await engine.execute({ ...call, access: 'read', isStale: false, isOrdered: false })
  return response.response
}

function isDone({ response }: CommandResponse): boolean {
  return response?.$case === 'success' && response.value
}
