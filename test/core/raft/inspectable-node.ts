/** A RawNode that exposes its state, as etcd's does. Tests need this, but hosts do not. */
import { RawNode } from '../../../src/core/raft/raw-node.ts'
import type { Progress } from '../../../src/core/raft/tracker.ts'
import type { ConfState, Role } from '../../../src/core/raft/types.ts'

export interface BasicStatus {
  readonly id: number
  readonly term: number
  readonly vote: number
  readonly commit: number
  readonly applied: number
  readonly lastIndex: number
  readonly leader: number
  readonly role: Role
  readonly leadTransferee: number
}

export interface Status extends BasicStatus {
  readonly config: ConfState
  /** A copy of each replica's progress. Empty unless this node leads. */
  readonly progress: ReadonlyMap<number, Progress>
}

export class InspectableNode extends RawNode {
  basicStatus(): BasicStatus {
    const { id, term, vote, leader, role, leadTransferee, log } = this.raft
    const { committed: commit, applied } = log
    return { id, term, vote, commit, applied, lastIndex: log.lastIndex(), leader, role, leadTransferee }
  }

  status(): Status {
    const { role, tracker } = this.raft
    const ids = role === 'leader' ? tracker.ids : []
    const progress = new Map(Array.from(ids, id => [id, tracker.progress.get(id)!.copy()] as const))
    return { ...this.basicStatus(), config: tracker.config, progress }
  }

  /** etcd's reaction to an undeliverable message: probe for the end of the log, one append at a time. */
  reportUnreachable(id: number): void {
    const progress = this.raft.tracker.progress.get(id)
    if (this.raft.role === 'leader' && progress?.state === 'replicate') progress.becomeProbe()
  }
}
