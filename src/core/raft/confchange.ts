/**
 * Computes the next configuration from the current one and a list of changes, or rejects them (Raft §6). The tracker is
 * not modified, so a proposal can be validated before it is appended.
 *
 * The invariant is that the quorums of a configuration and of its successor overlap. A simple change adds or removes at
 * most one voter. Everything else goes through a joint configuration, in which both majorities must agree.
 */
import { assert } from '../../base/lib/assert.ts'
import { leavesJoint, transitionOf } from './conf-change.ts'
import type { Progress, ProgressTracker } from './tracker.ts'
import type { ConfChange, ConfChangeSingle, ConfState } from './types.ts'

export type ChangeRejection =
  | 'alreadyJoint'
  | 'notJoint'
  | 'simpleInJoint'
  | 'zeroVoterJoint'
  | 'removedAllVoters'
  | 'moreThanOneVoter'

export type ChangeResult =
  | { readonly kind: 'changed'; readonly config: ConfState; readonly progress: Map<number, Progress> }
  | { readonly kind: 'rejected'; readonly reason: ChangeRejection }

const rejection = (reason: ChangeRejection): ChangeResult => ({ kind: 'rejected', reason })

/** Probing of a new replica starts at `lastIndex`. The replica usually rejects that and receives a snapshot. */
export function change(tracker: ProgressTracker, lastIndex: number, change: ConfChange): ChangeResult {
  if (leavesJoint(change)) return leaveJoint(tracker, lastIndex)
  const transition = transitionOf(change)
  if (transition === 'simple') return simple(tracker, lastIndex, change.changes)
  return enterJoint(tracker, lastIndex, transition === 'autoLeave', change.changes)
}

/** Enters the joint configuration, in which decisions need majorities of both C(old) and C(new). */
export function enterJoint(
  tracker: ProgressTracker,
  lastIndex: number,
  autoLeave: boolean,
  changes: readonly ConfChangeSingle[],
): ChangeResult {
  if (tracker.isJoint()) return rejection('alreadyJoint')
  // An empty configuration has no majority that could agree to the change.
  if (tracker.config.voters.length === 0) return rejection('zeroVoterJoint')
  const next = new Configuration(tracker, lastIndex)
  for (const id of tracker.config.voters) next.outgoing.add(id)
  next.apply(changes)
  return next.voters.size === 0 ? rejection('removedAllVoters') : next.result(autoLeave)
}

export function leaveJoint(tracker: ProgressTracker, lastIndex: number): ChangeResult {
  if (!tracker.isJoint()) return rejection('notJoint')
  const next = new Configuration(tracker, lastIndex)
  for (const id of next.learnersNext) {
    next.learners.add(id)
    next.progress.get(id)!.isLearner = true
  }
  next.learnersNext.clear()
  for (const id of next.outgoing) {
    if (!next.voters.has(id) && !next.learners.has(id)) next.progress.delete(id)
  }
  next.outgoing.clear()
  return next.result(false)
}

export function simple(
  tracker: ProgressTracker,
  lastIndex: number,
  changes: readonly ConfChangeSingle[],
): ChangeResult {
  if (tracker.isJoint()) return rejection('simpleInJoint')
  const next = new Configuration(tracker, lastIndex)
  next.apply(changes)
  if (next.voters.size === 0) return rejection('removedAllVoters')
  // Changing two voters at once could produce two disjoint majorities.
  let moved = 0
  for (const id of tracker.config.voters) if (!next.voters.has(id)) moved++
  for (const id of next.voters) if (!tracker.config.voters.includes(id)) moved++
  return moved > 1 ? rejection('moreThanOneVoter') : next.result(false)
}

/**
 * Rebuilds `state` in an empty tracker by replaying changes: first the outgoing voters one by one, then the joint step.
 * A restored configuration thus passes the same checks as any other.
 */
export function restore(tracker: ProgressTracker, lastIndex: number, state: ConfState): void {
  assert(tracker.progress.size === 0, 'a configuration is restored into an empty tracker')
  const incoming: ConfChangeSingle[] = [
    ...state.votersOutgoing.map(replica => ({ kind: 'removeNode', replica }) as const),
    ...state.voters.map(replica => ({ kind: 'addNode', replica }) as const),
    ...state.learners.map(replica => ({ kind: 'addLearner', replica }) as const),
    ...state.learnersNext.map(replica => ({ kind: 'addLearner', replica }) as const),
  ]
  const isJoint = state.votersOutgoing.length > 0
  const first = isJoint
    ? state.votersOutgoing.map(replica => ({ kind: 'addNode', replica }) as const)
    : incoming
  const take = (result: ChangeResult): void => {
    assert(result.kind === 'changed', `a configuration that can't be restored: ${JSON.stringify(state)}`)
    tracker.switchTo(result.config, result.progress)
  }
  for (const single of first) take(simple(tracker, lastIndex, [single]))
  if (isJoint) take(enterJoint(tracker, lastIndex, state.autoLeave, incoming))
}

/** A configuration under construction. */
class Configuration {
  readonly voters: Set<number>
  readonly outgoing: Set<number>
  readonly learners: Set<number>
  readonly learnersNext: Set<number>
  readonly progress = new Map<number, Progress>()
  private readonly tracker: ProgressTracker
  private readonly lastIndex: number

  constructor(tracker: ProgressTracker, lastIndex: number) {
    this.tracker = tracker
    this.lastIndex = lastIndex
    this.voters = new Set(tracker.config.voters)
    this.outgoing = new Set(tracker.config.votersOutgoing)
    this.learners = new Set(tracker.config.learners)
    this.learnersNext = new Set(tracker.config.learnersNext)
    for (const [id, progress] of tracker.progress) this.progress.set(id, progress.copy())
  }

  /** Changes are idempotent: removing an absent replica or adding a present one does nothing. */
  apply(changes: readonly ConfChangeSingle[]): void {
    for (const { kind, replica: id } of changes) {
      if (id === 0) continue
      if (kind === 'addNode') this.makeVoter(id)
      else if (kind === 'addLearner') this.makeLearner(id)
      else if (kind === 'removeNode') this.remove(id)
    }
  }

  private makeVoter(id: number): void {
    const progress = this.progress.get(id)
    this.learners.delete(id)
    this.learnersNext.delete(id)
    this.voters.add(id)
    if (progress !== undefined) progress.isLearner = false
    else this.start(id, false)
  }

  private makeLearner(id: number): void {
    const progress = this.progress.get(id)
    if (progress === undefined) {
      this.learners.add(id)
      this.start(id, true)
      return
    }
    if (progress.isLearner) return
    this.remove(id)
    this.progress.set(id, progress)
    // An outgoing voter still counts in the outgoing quorum. It becomes a learner when the joint state ends.
    if (this.outgoing.has(id)) {
      this.learnersNext.add(id)
    } else {
      progress.isLearner = true
      this.learners.add(id)
    }
  }

  private remove(id: number): void {
    this.voters.delete(id)
    this.learners.delete(id)
    this.learnersNext.delete(id)
    // An outgoing voter keeps its progress, which the outgoing quorum needs.
    if (!this.outgoing.has(id)) this.progress.delete(id)
  }

  private start(id: number, isLearner: boolean): void {
    const progress = this.tracker.newProgress(Math.max(this.lastIndex, 1), isLearner)
    // A new replica starts as active. Otherwise the next CheckQuorum could depose the leader that added it.
    progress.isRecentlyActive = true
    this.progress.set(id, progress)
  }

  result(autoLeave: boolean): ChangeResult {
    for (const ids of [this.voters, this.outgoing, this.learners, this.learnersNext]) {
      for (const id of ids) assert(this.progress.has(id), `no progress of replica ${id}`)
    }
    for (const id of this.learnersNext) assert(this.outgoing.has(id), `${id} is not an outgoing voter`)
    for (const id of this.learners) {
      assert(!this.voters.has(id) && !this.outgoing.has(id), `${id} is voter and learner`)
    }
    const sorted = (ids: Set<number>): number[] => [...ids].sort((a, b) => a - b)
    const config: ConfState = {
      voters: sorted(this.voters),
      votersOutgoing: sorted(this.outgoing),
      learners: sorted(this.learners),
      learnersNext: sorted(this.learnersNext),
      autoLeave,
    }
    return { kind: 'changed', config, progress: this.progress }
  }
}
