/** A replica of a group, and the node that holds it. */
export interface Member {
  /** IDs are never reused, so a node that rejoins a group after its replica was destroyed gets a new one. */
  readonly replica: number
  readonly node: string
}
