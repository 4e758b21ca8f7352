import type { RoundhouseError } from '../../../base/errors.ts'
import type { RawNode } from '../../../core/raft/raw-node.ts'
import type { ReplicaState } from '../ports.ts'
import type { Read } from '../writes/proposal.ts'
import type { Configuration } from './configuration.ts'
import type { Event, Phase, Rules } from './phases.ts'
import type { Work } from './work.ts'

/** What the queues of reads and writes need from their replica. replica.ts implements and documents it. */
export interface ReplicaView {
  readonly id: number
  readonly group: number
  readonly state: ReplicaState
  readonly raft: RawNode
  readonly configuration: Configuration
  readonly appliedIndex: number
  readonly appliedTerm: number
  readonly revision: number
  readonly logClockMs: number
  /** Committed entries wait for their rows to be loaded. */
  readonly isLoadingEntries: boolean
  readonly phase: Phase
  readonly rules: Rules
  readonly halted: string | null
  readonly isLeader: boolean
  readonly lastLeader: string | null
  readonly isDiverged: boolean
  readonly isCaughtUpLeader: boolean
  readonly isSettledLeader: boolean
  /** See `Writes.isStalled`. */
  readonly isStalled: boolean
  readonly work: Work
  advance(event: Event): void
  /** See `Overlay.endOfGap`. */
  endOfGap(from: string): string
  enqueueRead(read: Read): void
  noteBusy(): void
  stampMs(): number | null
  clockUnknown(): RoundhouseError
  notLeader(): RoundhouseError
  halt(reason: string): void
}
