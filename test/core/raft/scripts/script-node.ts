/**
 * A replica as etcd's scripts drive and print it: a Ready reports state changes as well as messages. Without
 * `async-storage-writes`, the script's host writes and applies the contents of a Ready and then calls `advance`.
 */
import type { Config } from '../../../../src/core/raft/raft.ts'
import type { Ready } from '../../../../src/core/raft/raw-node.ts'
import type { Storage } from '../../../../src/core/raft/storage.ts'
import {
  type Entry,
  type HardState,
  isLocalTarget,
  type Message,
  type Role,
  type Snapshot,
} from '../../../../src/core/raft/types.ts'
import { InspectableNode } from '../inspectable-node.ts'

interface SoftState {
  /** 0 when unknown. */
  readonly leader: number
  readonly role: Role
}

export interface ScriptReady extends Ready {
  /** Null if unchanged. */
  readonly softState: SoftState | null
  readonly hardState: HardState | null
  readonly entries: readonly Entry[]
  readonly snapshot: Snapshot | null
  readonly committedEntries: readonly Entry[]
  /** Whether a term, a vote or an entry must be written. A commit index alone needs no sync. */
  readonly mustSync: boolean
}

export class ScriptNode extends InspectableNode {
  readonly isAsync: boolean
  private reported: SoftState & HardState
  private readonly stepsOnAdvance: Message[] = []

  constructor(config: Config, storage: Storage, isAsync: boolean) {
    super(config, storage)
    this.isAsync = isAsync
    this.reported = this.state()
    const { log } = this.raft
    // What a Ready contains is written before it is applied.
    if (!isAsync) log.appliableIndex = () => log.committed
  }

  private state(): SoftState & HardState {
    const { leader, role } = this.raft
    return { leader, role, ...this.raft.hardState() }
  }

  private get isSoftStateNew(): boolean {
    return this.raft.leader !== this.reported.leader || this.raft.role !== this.reported.role
  }

  override hasReady(): boolean {
    return super.hasReady() || this.isSoftStateNew
  }

  override ready(): ScriptReady {
    const softState = this.isSoftStateNew ? { leader: this.raft.leader, role: this.raft.role } : null
    const { readStates, messages } = super.ready()
    const append = messages.find(({ kind }) => kind === 'MsgStorageAppend')
    const apply = messages.find(({ kind }) => kind === 'MsgStorageApply')
    const { entries = [], snapshot = null, term = 0, vote = 0, commit = 0 } = append ?? {}
    const hardState = term === 0 ? null : { term, vote, commit }
    const isVoteNew = hardState !== null && (term !== this.reported.term || vote !== this.reported.vote)
    this.reported = this.state()
    const facts = { softState, hardState, entries, snapshot, committedEntries: apply?.entries ?? [] }
    return {
      ...facts,
      readStates,
      mustSync: entries.length > 0 || isVoteNew,
      messages: this.isAsync ? messages : messages.flatMap(message => this.withoutStorage(message)),
    }
  }

  /** Returns the messages for other replicas. Those for this replica wait for `advance`. */
  private withoutStorage(message: Message): readonly Message[] {
    if (!isLocalTarget(message.to)) return [message]
    this.stepsOnAdvance.push(...message.responses.filter(({ to }) => to === this.id))
    return message.responses.filter(({ to }) => to !== this.id)
  }

  /** Acknowledges that the last Ready has been processed. */
  advance(): void {
    for (const message of this.stepsOnAdvance.splice(0)) this.raft.step(message)
  }
}
