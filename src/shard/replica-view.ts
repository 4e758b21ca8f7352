import type { RoundhouseError } from '../errors.ts'
import type { RawNode } from '../raft/raw-node.ts'
import type { Configuration } from './configuration.ts'

/** What the queues of reads and writes need from their replica. replica.ts implements and documents it. */
export interface ReplicaView {
  readonly group: number
  readonly raft: RawNode
  readonly configuration: Configuration
  readonly appliedIndex: number
  readonly halted: string | null
  readonly isLeader: boolean
  readonly isDiverged: boolean
  readonly isInstalling: boolean
  nodeOf(replica: number): string | null
  stampMs(): number | null
  clockUnknown(): RoundhouseError
  notLeader(): RoundhouseError
  halt(reason: string): void
}
