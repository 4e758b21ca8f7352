import { RoundhouseError } from '../errors.ts'
import type { Clock } from '../lib/clock.ts'

interface LeaseOptions<Value> {
  readonly clock: Pick<Clock, 'now'>
  readonly idleMsMax?: number
  /** A value that is in use does not expire, however long ago it was renewed. */
  readonly isInUse?: (value: Value) => boolean
  /** Frees a value that has expired or was released. */
  readonly free?: (value: Value, id: string) => void
}

/** The time after which a client or a receiver counts as gone. */
export const idleMsDefault = 60_000

/** Values that a node holds for someone else under an ID. That party may vanish, so they expire unless they are used. */
export class Leases<Value> {
  private readonly options: LeaseOptions<Value>
  private readonly byId = new Map<string, { readonly value: Value; usedAtMs: number }>()

  constructor(options: LeaseOptions<Value>) {
    this.options = options
  }

  get size(): number {
    return this.byId.size
  }

  set(id: string, value: Value): void {
    this.byId.set(id, { value, usedAtMs: this.options.clock.now() })
  }

  /** Does not renew the lease. */
  get(id: string): Value | undefined {
    return this.byId.get(id)?.value
  }

  /** Renews the lease. Throws NO_SUCH_TRANSFER. */
  use(id: string): Value {
    const lease = this.byId.get(id)
    if (lease === undefined) throw new RoundhouseError('NO_SUCH_TRANSFER', { id })
    lease.usedAtMs = this.options.clock.now()
    return lease.value
  }

  entries(): [id: string, value: Value][] {
    return Array.from(this.byId, ([id, { value }]) => [id, value])
  }

  release(id: string): void {
    const lease = this.byId.get(id)
    if (this.byId.delete(id)) this.options.free?.(lease!.value, id)
  }

  expire(): void {
    const { clock, idleMsMax = idleMsDefault, isInUse } = this.options
    for (const [id, { value, usedAtMs }] of this.byId)
      if (clock.now() - usedAtMs > idleMsMax && isInUse?.(value) !== true) this.release(id)
  }
}
