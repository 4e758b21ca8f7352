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
