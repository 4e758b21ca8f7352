/** What a node reports to the meta leader during a doubling. The lists cover the replicas under the node's shard count. */
export interface DoublingReport {
  readonly doublings: number
  /** The share of each replica's rows that its children have, from 0 to 1. */
  readonly progress: readonly (readonly [replica: number, share: number])[]
  /** The replicas whose children are up to date. */
  readonly ready: readonly number[]
  /** The shards that have already split, although the metadata has no decision. Absent in release 0.15.0. */
  readonly ended?: readonly number[]
  /** The replicas that have rows, unlike one that waits for its first snapshot. */
  readonly started: readonly number[]
  /** The disk space that the node lacks for the children, or 0. */
  readonly lackingBytes: number
  /** The children would outgrow the node's memory. Absent in release 0.15.0. */
  readonly lacksMemory?: boolean
  /** A backup is reading from the node. */
  readonly hasCopies: boolean
}
