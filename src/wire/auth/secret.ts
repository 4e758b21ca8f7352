import type { Clock } from '../../base/lib/clock.ts'

/** A password or a peer secret that a node accepts, and its use there. */
export interface Secret {
  /** How a message names it. */
  readonly name: string
  isRemoved: boolean
  /** The open connections that its removal would close. */
  connections: number
  /** When a caller last presented it, in ms since 1970; 0 if none has since the node started. */
  usedMs: number
}

/** Returns a secret for each key. Those of `old` that remain keep their use, and the others are marked as removed. */
export function renewSecrets(
  old: ReadonlyMap<string, Secret>,
  names: readonly (readonly [key: string, name: string])[],
): Map<string, Secret> {
  const next = new Map(
    names.map(([key, name]) => [key, old.get(key) ?? { name, isRemoved: false, connections: 0, usedMs: 0 }]),
  )
  for (const [key, secret] of old) secret.isRemoved = !next.has(key)
  return next
}

/** The secrets that the open calls of one connection may rely on. */
export class UsedSecrets {
  private readonly clock: Clock
  private readonly hasOtherCalls: () => boolean
  /** Null once the connection is closed. */
  private secrets: Set<Secret> | null = new Set()

  constructor(clock: Clock, hasOtherCalls: () => boolean) {
    this.clock = clock
    this.hasOtherCalls = hasOtherCalls
  }

  use(secret: Secret, isCallOpen = true): void {
    secret.usedMs = this.clock.wall()
    const { secrets } = this
    if (secrets === null || (secrets.size === 1 && secrets.has(secret))) return
    // A client that has switched to a new password keeps its connection when the old one is removed.
    if (isCallOpen && !this.hasOtherCalls()) this.release()
    if (!secrets.has(secret)) secret.connections++
    secrets.add(secret)
  }

  whyUntrusted(): string | null {
    for (const { name, isRemoved } of this.secrets ?? []) if (isRemoved) return `${name} was removed`
    return null
  }

  close(): void {
    this.release()
    this.secrets = null
  }

  private release(): void {
    for (const secret of this.secrets ?? []) secret.connections--
    this.secrets?.clear()
  }
}
