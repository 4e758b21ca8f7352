/** A replica of a group, and the node that holds it. */
export interface Member {
  /** IDs are never reused, so a node that rejoins a group after its replica was destroyed gets a new one. */
  readonly replica: number
  readonly node: string
}

export function isMembers(value: unknown): value is Member[] {
  return (
    Array.isArray(value) &&
    value.every(member => Number.isSafeInteger(member?.replica) && typeof member?.node === 'string')
  )
}
