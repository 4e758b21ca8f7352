/** What the client protocols need for an operator's changes to the placement. */
import type { NewNode, PinRole, PinState } from '../../api/placement.ts'
import type { PinRecord } from '../../metadata/metadata.ts'
import type { FactorRequest } from '../../metadata/placement.ts'

/** A change resolves when it is committed, and the status then shows its progress. Each one can be repeated. */
export interface PlacementService {
  /** Resolves when this node's status shows every change that was acknowledged before the call, through any node. */
  catchUp(): Promise<void>
  /** Changes nothing. */
  preview(change: ClusterChange): Promise<Preview>
  setFactor(request: FactorRequest): Promise<void>
  move(request: MoveRequest): Promise<void>
  /** Null unpins all shards. */
  unpin(shard: number | null): Promise<void>
}

export interface MoveRequest {
  readonly shard: number
  readonly role: PinRole
  readonly to: string
  /** The node that gives up its replica. If null, the placement chooses it. */
  readonly from: string | null
}

export interface PinStatus extends PinRecord {
  readonly state: PinState
}

export interface ClusterChange {
  readonly add: readonly NewNode[]
  readonly remove: readonly string[]
  /** Null keeps the current one. */
  readonly replicationFactor: number | null
}

/** Without `from`, the shard gains a replica. Without `to`, it loses one. */
export interface PreviewedMove {
  readonly shard: number
  readonly from: string | null
  readonly to: string | null
  readonly bytes: number
}

export interface PreviewedNode {
  readonly nodeId: string
  readonly replicasBefore: number
  readonly replicasAfter: number
  readonly bytesBefore: number
  readonly bytesAfter: number
}

export interface Preview {
  readonly moves: readonly PreviewedMove[]
  readonly nodes: readonly PreviewedNode[]
  /** The total size of the replicas to copy. */
  readonly bytes: number
  /** The shards whose size no node reported. They count as empty. */
  readonly shardsUnmeasured: number
  /** The replicas of each shard afterward. */
  readonly replicas: number
  /** The estimate for a cluster without clients, and the rate at which it assumes that a node receives. */
  readonly seconds: number
  readonly bytesPerSecond: number
  /** The same for a cluster whose clients slow the moves as far as they can. */
  readonly busySeconds: number
  readonly busyBytesPerSecond: number
}
