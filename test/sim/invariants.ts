/**
 * The invariants that must hold after every event. They are checked on the node of the event, against ledgers that are
 * kept alongside the program (ledgers.ts), so that a check costs only a few integer comparisons:
 *
 * - Each term has one leader (Raft §5.2), which has everything committed before it (§5.4). Nothing is committed without
 *   a durable quorum.
 * - Commit indexes never decrease. The same applied index means the same rows and the same configuration, in every
 *   replica and after every restart (§5.4.3).
 * - No response to an append or a vote is sent before what it promises is durable.
 * - Consecutive quorums intersect (§6). No replica campaigns under a configuration that it knows to be replaced.
 *   Removed IDs never return.
 * - A quarantined replica is silent. A locked key does not change, and no flush goes unnoticed (key-rules.ts).
 * - Journals keep what they confirmed (journal-rules.ts), results stay true (result-checks.ts), and memory and queues are
 *   bounded (bounds.ts).
 */

import type { Node } from '../../src/cluster/node/node.ts'
import type { PeerMessage } from '../../src/cluster/shard/ports.ts'
import type { Configuration } from '../../src/cluster/shard/replica/configuration.ts'
import type { Replica } from '../../src/cluster/shard/replica/replica.ts'
import { metaGroup } from '../../src/core/metadata/metadata.ts'
import { Bounds } from './bounds.ts'
import { JournalRules } from './journal-rules.ts'
import { LockedKeys, wrongFlushOf } from './key-rules.ts'
import { doIntersect, type GroupTruth, groupIdOf, isQuorum, type ReplicaLedger } from './ledger.ts'
import { Ledgers } from './ledgers.ts'
import { ResultChecks } from './result-checks.ts'
import { watchSessions } from './session-rows.ts'
import type { Coverage } from './sometimes.ts'
import { rowsDigestOf, sessionsOf } from './watched.ts'

/** A new group's log may grow this long while a voter still has none of it. */
const emptyLogMax = 16

export class Invariants extends Ledgers {
  /** Called when a group has entered a joint configuration. */
  onJoint: ((group: number) => void) | null = null
  /** Called when a replica has become the leader or has applied a configuration. */
  onReorganized: ((group: number) => void) | null = null
  /** The number of leaders seen across all groups, which serves as the election count. */
  elections = 0
  readonly journal: JournalRules
  readonly bounds: Bounds
  readonly responses: ResultChecks
  /** The node and group of every replica ID that has appeared in a configuration. */
  private readonly owners = new Map<number, string>()
  private readonly lockedKeys = new Map<number, { index: number; readonly keys: LockedKeys }>()
  /** Whether no process runs on a node that is still a member. */
  private readonly isDown: (node: string) => boolean
  /** Whether a node's disk suffered damage that its replicas need not survive. */
  private readonly isDamaged: (node: string) => boolean
  /** Whether entries that it does not understand may reach this node. */
  private readonly mayMisread: (node: string) => boolean
  /** How long a replica delays applying committed entries, in milliseconds. Null disables the delay. */
  holdApply: ((node: string, replica: Replica) => number) | null = null
  /** Called when entries were copied forward in that node's journal. */
  onCopied: ((node: string) => void) | null = null

  constructor(
    coverage: Coverage,
    nowMs: () => number,
    isDown: (node: string) => boolean,
    isDamaged: (node: string) => boolean,
    latestWallMs: () => number,
    mayMisread: (node: string) => boolean,
  ) {
    super(coverage, nowMs)
    this.isDown = isDown
    this.isDamaged = isDamaged
    this.mayMisread = mayMisread
    this.journal = new JournalRules(this, latestWallMs)
    this.bounds = new Bounds(text => this.violated(text), nowMs)
    this.responses = new ResultChecks(this)
  }

  // --- Messages -----------------------------------------------------------------------------------------------------

  sent(node: Node | null, messages: readonly PeerMessage[]): void {
    for (const { message } of messages) {
      const ledger = this.ledgers.get(message.from)
      if (ledger === undefined) {
        this.violated(`${message.kind} from replica ${message.from}, which has nothing on disk`)
        continue
      }
      if (
        node?.host.replicas.quarantined.has(message.from) ||
        node?.host.replica(message.from)?.halted != null
      )
        this.violated(`${message.kind} from replica ${message.from}, which is quarantined`)
      else if (ledger.isQuarantineNoted)
        this.violated(`${message.kind} from replica ${message.from}, which was quarantined once`)
      if (ledger.isRemoved) this.violated(`${message.kind} from replica ${message.from}, which was destroyed`)
      switch (message.kind) {
        case 'MsgAppResp':
          if (message.reject) this.coverage.see('probeRejected')
          // In a later term, its entries may have been replaced before they were written. A leader of the earlier term
          // cannot commit them, because a majority has voted without them (Raft §5.4.3).
          else if (ledger.durableTerm > message.term) break
          else if (message.index > ledger.durableLast || message.term > ledger.durableTerm)
            this.violated(
              `replica ${ledger.id} acknowledges ${message.index} in term ${message.term}; durable are ${ledger.durableLast} and ${ledger.durableTerm}`,
            )
          break
        case 'MsgVoteResp': {
          if (message.reject || ledger.durableTerm > message.term) break
          if (ledger.durableTerm < message.term || ledger.durableVote !== message.to)
            this.violated(
              `replica ${ledger.id} votes for ${message.to} in term ${message.term}; durable is a vote for ${ledger.durableVote} in ${ledger.durableTerm}`,
            )
          break
        }
        case 'MsgHeartbeat':
          this.responses.beating(message)
          break
        case 'MsgSnap': {
          const receiver = this.ledgers.get(message.to)
          if (receiver !== undefined) receiver.isPulling = true
          break
        }
        case 'MsgTimeoutNow':
          this.coverage.see('leaderTransferred')
          break
        default:
      }
    }
  }

  // --- After an event -----------------------------------------------------------------------------------------------

  check(node: Node): void {
    this.responses.watchNode(node)
    for (const [id, { reason }] of node.host.replicas.quarantined) {
      const ledger = this.ledgers.get(id)
      if (ledger === undefined || ledger.isQuarantined) continue
      ledger.isQuarantined = true
      this.coverage.see('quarantined')
      if (/state: row checksum mismatch/.test(reason)) this.coverage.see('corruptRowRead')
      if (!this.isDamaged(node.nodeId))
        this.violated(`${node.nodeId}: replica ${id} is quarantined, and nothing was damaged: ${reason}`)
    }
    for (const replica of node.host.replicas.all()) {
      this.watch(node.nodeId, replica)
      this.checkReplica(node.nodeId, replica)
    }
    this.bounds.check(node)
  }

  private readonly watched = new WeakSet<Replica>()

  /** Intercepts the calls from a replica's host and callers. Called once per replica. */
  private watch(node: string, replica: Replica): void {
    if (this.watched.has(replica)) return
    this.watched.add(replica)
    // It may have acknowledged entries that are now in neither its log nor its rows. Only a second fault would cause
    // harm.
    const damagedTo = this.ledgers.get(replica.id)?.damagedTo ?? 0
    if (replica.halted === null && damagedTo > replica.appliedIndex + 1)
      this.violated(`${node}: replica ${replica.id} goes on without the entries before ${damagedTo}`)
    this.countTicks(node, replica)
    this.responses.watch(node, replica)
    this.bounds.watch(replica)
    watchSessions(sessionsOf(replica), wrong => this.violated(`${node}: ${wrong}`))
    const propose = replica.writes.propose.bind(replica.writes)
    replica.writes.propose = budget => {
      propose(budget)
      if (replica.writes.isWaitingForSpace) this.coverage.see('uncommittedFull')
    }
    const apply = replica.applyCommitted.bind(replica)
    // The code that delays the apply also schedules the replica again.
    replica.applyCommitted = (untilMs, budget) => {
      const heldMs = this.holdApply?.(node, replica) ?? 0
      if (heldMs === 0) return apply(untilMs, budget)
      this.coverage.see('applyLate')
      return true
    }
  }

  /** A stalled process must not make up for missed ticks, because a burst of them would start elections. */
  private countTicks(node: string, replica: Replica): void {
    const last = { atMs: -1, times: 0 }
    const { raft } = replica
    const tick = raft.tick.bind(raft)
    raft.tick = () => {
      const now = this.nowMs()
      last.times = last.atMs === now ? last.times + 1 : 1
      last.atMs = now
      if (last.times === 2) this.violated(`${node}: replica ${replica.id} ticks twice at once`)
      return tick()
    }
  }

  private checkReplica(node: string, replica: Replica): void {
    const { raft } = replica.raft
    const ledger = this.ledgers.get(replica.id)
    if (ledger === undefined) return
    if (replica.halted !== null) {
      this.checkHalted(node, replica.halted, ledger)
      return
    }
    if (
      raft.term === ledger.seenTerm &&
      raft.log.committed === ledger.seenCommit &&
      replica.appliedIndex === ledger.seenApplied &&
      raft.role === ledger.seenRole &&
      replica.configuration.index === ledger.seenConfiguration
    )
      return
    ledger.group ??= groupIdOf(replica)
    const group = this.group(ledger.group)
    if (raft.term < ledger.seenTerm)
      this.violated(`${node}: the term of replica ${replica.id} went back to ${raft.term}`)
    if (raft.role !== ledger.seenRole || raft.term !== ledger.seenTerm) this.checkRole(replica, ledger, group)
    // If both changed, the commit index rose under the previous configuration.
    const before = group.configurations.get(ledger.seenConfiguration)
    if (raft.log.committed !== ledger.seenCommit) this.checkCommit(node, replica, ledger, group, before)
    if (replica.configuration.index !== ledger.seenConfiguration)
      this.checkConfiguration(node, replica.configuration, group)
    if (
      replica.configuration.index < group.lastConfiguration &&
      replica.appliedIndex >= group.lastConfiguration
    )
      this.violated(
        `${node}: replica ${replica.id} is at ${replica.appliedIndex} with the configuration of ${replica.configuration.index}, not of ${group.lastConfiguration}`,
      )
    if (replica.appliedIndex !== ledger.seenApplied) this.checkRows(node, replica, ledger, group)
    const isElected = raft.role === 'leader' && ledger.seenRole !== 'leader'
    if (isElected || replica.configuration.index !== ledger.seenConfiguration)
      this.onReorganized?.(replica.group)
    ledger.seenTerm = raft.term
    // Entries that the checkpoint covers are committed without being written again.
    if (ledger.seenCommit === -1) ledger.commit = Math.max(ledger.commit, raft.log.committed)
    ledger.seenCommit = raft.log.committed
    // A snapshot's commit index is written when the snapshot is installed.
    if (!replica.raft.hasPendingSnapshot) ledger.shownCommit = raft.log.committed
    ledger.seenApplied = replica.appliedIndex
    ledger.seenRole = raft.role
    ledger.seenConfiguration = replica.configuration.index
  }

  /** Nothing may be written that a member does not understand. The feature level ensures that. */
  private checkHalted(node: string, reason: string, ledger: ReplicaLedger): void {
    if (!reason.startsWith('unsupported log entry') || ledger.hasMisread) return
    ledger.hasMisread = true
    if (/envelope version/.test(reason)) this.coverage.see('versionNotUnderstood')
    if (!this.mayMisread(node))
      this.violated(`${node}: replica ${ledger.id} stands still, and every member must understand: ${reason}`)
  }

  private checkRole(replica: Replica, ledger: ReplicaLedger, group: GroupTruth): void {
    const { raft } = replica.raft
    if (raft.role === 'candidate' || raft.role === 'preCandidate') {
      for (const each of this.ledgers.values())
        if (each.group === group.id && each.isPulling) this.coverage.see('snapshotInElection')
      const { applied, committed } = raft.log
      // The ledger holds what reached the journal. Behind a stalled disk, it can still hold a change that a later leader
      // has replaced in the log. That change never committed; what committed at its index is the entry of the later term.
      const isInLog = (index: number): boolean => ledger.termAt(index) === raft.log.term(index)
      // It would canvass a configuration that two others may have replaced since, so the majorities need not intersect.
      if (ledger.changes.some(index => index > applied && index <= committed && isInLog(index)))
        this.violated(
          `replica ${replica.id} campaigns as of ${applied}; it knows a change of configuration to be committed up to ${committed}`,
        )
    }
    if (ledger.seenRole === 'leader' && raft.role === 'follower' && raft.term === ledger.seenTerm)
      this.coverage.see('leaderSteppedDown')
    if (raft.role !== 'leader') return
    const other = group.leaders.get(raft.term)
    if (other === replica.id) return
    if (other !== undefined) {
      this.violated(`group ${group.id} has two leaders in term ${raft.term}: ${other} and ${replica.id}`)
      return
    }
    // Otherwise a crashed leader could return, win this term again and write a different log in it (§5.3).
    if (ledger.durableTerm !== raft.term || ledger.durableVote !== replica.id)
      this.violated(
        `replica ${replica.id} leads term ${raft.term} of group ${group.id}; durable is a vote for ${ledger.durableVote} in ${ledger.durableTerm}`,
      )
    // A voter that has moved to a later term or lost its disk can no longer be checked.
    const voted = (id: number) => {
      const voter = this.ledgers.get(id)
      if (voter === undefined || voter.isLost || voter.durableTerm > raft.term) return true
      return voter.durableTerm === raft.term && voter.durableVote === replica.id
    }
    if (!isQuorum({ ...raft.tracker.config, members: [] }, voted))
      this.violated(
        `replica ${replica.id} leads term ${raft.term} of group ${group.id} without the votes of a quorum of ${raft.tracker.config.voters} ${raft.tracker.config.votersOutgoing}`,
      )
    const last = this.ledgers.get([...group.leaders.values()].at(-1) ?? 0)
    if (last !== undefined && this.isDown(last.node)) this.coverage.see('electionAfterCrash')
    group.leaders.set(raft.term, replica.id)
    this.elections++
    if (group.leaders.size === 5) this.coverage.see('electionAgain')
    // Leader completeness covers everything committed in earlier terms. A candidate whose last vote arrives late may
    // start leading after a later leader has committed more, but it never commits anything.
    for (let index = group.commit; index > 0; index--) {
      const term = group.committedTerms[index]
      if (term === undefined) break
      if (group.countedTerms[index]! >= raft.term) continue
      const its = raft.log.term(index)
      if (its !== term && raft.log.firstIndex() <= index)
        this.violated(
          `leader ${replica.id} of term ${raft.term} lacks entry ${index} of term ${term}, committed in group ${group.id}`,
        )
      break
    }
  }

  private checkCommit(
    node: string,
    replica: Replica,
    ledger: ReplicaLedger,
    group: GroupTruth,
    before: ReturnType<GroupTruth['configurations']['get']>,
  ): void {
    const { raft } = replica.raft
    const { committed } = raft.log
    if (committed < ledger.seenCommit)
      this.violated(`${node}: the commit index of replica ${replica.id} went back to ${committed}`)
    const entryHash = (index: number) => {
      const term = raft.log.term(index)
      return term === undefined ? undefined : group.hashes.get(group.entryHash(index, term))
    }
    const hash = entryHash(committed) ?? ledger.hashAt(committed)
    const agreed = group.committed[committed]
    if (agreed !== undefined && hash !== undefined && agreed !== hash)
      this.violated(
        `${node}: replica ${replica.id} commits another entry ${committed} than others of group ${group.id}`,
      )
    const isCounted = raft.role === 'leader' && ledger.seenRole === 'leader' && ledger.seenTerm === raft.term
    if (isCounted && raft.log.term(committed) !== raft.term)
      this.violated(
        `leader ${replica.id} of term ${raft.term} counts ${committed}, an entry of term ${raft.log.term(committed)}`,
      )
    if (committed <= group.commit) return
    for (let index = committed; index > group.commit; index--) {
      // The journal's latest entries may be a tail that Raft has already replaced in memory.
      const term = raft.log.term(index) ?? ledger.termAt(index)
      const its = entryHash(index) ?? (ledger.termAt(index) === term ? ledger.hashAt(index) : undefined)
      if (its === undefined || term === undefined) break
      group.committed[index] = its
      group.committedTerms[index] = term
      group.countedTerms[index] = raft.term
      if (group.rejected.has(group.entryHash(index, term)))
        this.violated(`group ${group.id} commits ${index} of term ${term}, a write that was called refused`)
    }
    const isDurable = (id: number) => {
      const voter = this.ledgers.get(id)
      return (
        voter !== undefined &&
        Math.max(voter.durableLast, voter.lostLast) >= committed &&
        (voter.base > committed || voter.hashAt(committed) === hash)
      )
    }
    const now = raft.tracker.config
    const isHeld = isQuorum({ ...now, members: [] }, isDurable)
    if (!isHeld && (before === undefined || !isQuorum(before.voters, isDurable)))
      this.violated(
        `group ${group.id} commits ${committed} (by replica ${replica.id}, term ${raft.term}), which no quorum of ${now.voters} ${now.votersOutgoing} has on disk: ${[...now.voters, ...now.votersOutgoing].map(id => `${id}: ${this.ledgers.get(id)?.durableLast}`).join(', ')}`,
      )
    group.commit = committed
  }

  private checkConfiguration(node: string, configuration: Configuration, group: GroupTruth): void {
    const { index, members, confState } = configuration
    if (index === 0) return
    const text = JSON.stringify([members, confState])
    const known = group.configurations.get(index)
    if (known !== undefined) {
      if (known.text !== text)
        this.violated(
          `${node}: group ${group.id} has two configurations at ${index}: ${text} and ${known.text}`,
        )
      return
    }
    for (const member of members) {
      const owner = `${member.node} in group ${group.id}`
      const first = this.owners.get(member.replica) ?? owner
      if (first !== owner) this.violated(`replica ID ${member.replica} was given to ${first} and to ${owner}`)
      this.owners.set(member.replica, first)
    }
    const { voters, votersOutgoing } = confState
    const sets = {
      voters,
      votersOutgoing,
      members: members.map(member => member.replica),
    }
    group.configurations.set(index, { text, voters: sets })
    if (index < group.lastConfiguration) return
    const before = group.configurations.get(group.lastConfiguration)?.voters
    group.lastConfiguration = index
    if (before === undefined) return
    if (!doIntersect(before, sets))
      this.violated(
        `quorums of group ${group.id} at ${index} need not meet those before: ${JSON.stringify([before, sets])}`,
      )
    for (const id of sets.members) {
      // An operation that is replaced before it closes may have removed a replica that the next one wants. Its node keeps it
      // until then, with its vote and its log, so to Raft it is a member that was cut off. A destroyed one has lost both.
      if (configuration.operation <= (group.removed.get(id) ?? -1))
        this.violated(`replica ${id} is back in group ${group.id}`)
      else if (this.ledgers.get(id)?.isRemoved === true && !before.members.includes(id))
        this.violated(`replica ${id} comes into group ${group.id}, and was destroyed`)
    }
    for (const id of sets.voters) {
      const isNew = !before.voters.includes(id) && !before.votersOutgoing.includes(id)
      if (isNew && group.commit > emptyLogMax && (this.ledgers.get(id)?.last ?? 0) <= 1)
        this.violated(`replica ${id} votes in group ${group.id} with an empty log`)
    }
    for (const id of before.members) {
      if (sets.members.includes(id)) continue
      group.removed.set(id, configuration.operation)
      if (this.isDown(this.ledgers.get(id)?.node ?? '')) this.coverage.see('lostNodeReplaced')
    }
    if (votersOutgoing.length > 0) {
      this.coverage.see('jointEntered')
      this.onJoint?.(configuration.group)
    }
    const leader = (at: number) => group.leaders.get(group.committedTerms[at] ?? -1)
    if (before.votersOutgoing.length > 0 && votersOutgoing.length === 0) {
      const entered = [...group.configurations.keys()].filter(at => at < index).sort((a, b) => b - a)[0]!
      if (leader(entered) !== leader(index)) this.coverage.see('jointFinishedByAnother')
    }
  }

  private wrongLockedKey(replica: Replica): string | null {
    const { appliedIndex } = replica
    const group = groupIdOf(replica)
    const checked = this.lockedKeys.get(group) ?? { index: 0, keys: new LockedKeys() }
    if (appliedIndex <= checked.index) return null
    checked.index = appliedIndex
    this.lockedKeys.set(group, checked)
    return checked.keys.check(replica)
  }

  /** A parent's last entry is the same everywhere, and leaves no transaction half applied. */
  private checkParent(node: string, { id, appliedIndex, locks }: Replica, group: GroupTruth): void {
    group.lastApplied ??= appliedIndex
    if (appliedIndex !== group.lastApplied)
      this.violated(
        `${node}: replica ${id} has applied ${appliedIndex}, and its group ended at ${group.lastApplied}`,
      )
    if (locks.size > 0) this.violated(`${node}: replica ${id} splits with the piece of a transaction`)
  }

  private checkRows(node: string, replica: Replica, ledger: ReplicaLedger, group: GroupTruth): void {
    const { appliedIndex, raft, state } = replica
    if (appliedIndex < ledger.seenApplied)
      this.violated(`${node}: the applied index of replica ${replica.id} went back to ${appliedIndex}`)
    if (appliedIndex > raft.raft.log.committed)
      this.violated(`${node}: replica ${replica.id} applied ${appliedIndex}, which is not committed`)
    // A state machine that is ahead of its own log would remember more than its log after a crash.
    const isOfSnapshot = (state.checkpointed?.index ?? 0) >= appliedIndex
    if (!isOfSnapshot && !ledger.isLost && appliedIndex > ledger.durableLast && appliedIndex > ledger.base)
      this.violated(
        `${node}: replica ${replica.id} applied ${appliedIndex}, durable are ${ledger.durableLast}`,
      )
    if (replica.children !== null) this.checkParent(node, replica, group)
    const digest =
      replica.isInstalling || replica.isPartial || replica.isSplit ? undefined : rowsDigestOf(replica)
    if (digest === undefined) return
    if (ledger.seenApplied === -1 && appliedIndex < group.commit && appliedIndex > 1)
      this.coverage.see('replayed')
    const wrong = this.wrongLockedKey(replica) ?? wrongFlushOf(replica)
    if (wrong !== null) this.violated(`${node}: group ${group.id} at ${appliedIndex}: ${wrong}`)
    const known = group.digests.get(appliedIndex)
    if (known === undefined) group.digests.set(appliedIndex, { digest, by: node })
    else if (known.digest !== digest)
      this.violated(
        `${node} and ${known.by} hold different rows of group ${group.id} at ${appliedIndex}${group.id === metaGroup ? ' (meta)' : ''}`,
      )
  }
}
