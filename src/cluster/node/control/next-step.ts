import type { Operation } from '../../../core/metadata/metadata.ts'
import type { Member } from '../../../core/raft/member.ts'
import type { ConfChangeSingle } from '../../../core/raft/types.ts'
import { type Configuration, isJoint } from '../../shard/replica/configuration.ts'

/**
 * The next step from a group's configuration toward the members that an operation requests. It is computed from the
 * current configuration alone, so it does not matter which leader took the previous step.
 *
 *   add learners one at a time → wait until all future voters have caught up
 *   → one joint change (promote new voters, demote old ones) → remove unwanted learners → close
 *
 * Only a replica that has caught up is promoted. A joint change with an empty voter could leave the group without a
 * quorum that has the log. For the same reason, voters are demoted only while a majority of the remaining ones has caught up.
 * This is what makes `leave` safe.
 */
export type Step =
  | {
      readonly kind: 'change'
      readonly changes: readonly ConfChangeSingle[]
      readonly added: readonly Member[]
    }
  | { readonly kind: 'wait'; readonly for: string }
  /** The leader itself will be demoted, so it first transfers its leadership to one of these replicas. */
  | { readonly kind: 'transfer'; readonly to: readonly number[] }
  | { readonly kind: 'close' }

export function nextStep(
  operation: Operation,
  configuration: Configuration,
  leader: number,
  isCaughtUp: (replica: number) => boolean,
  /** Whether the node is down or leaving. */
  isAbsent: (node: string) => boolean,
  isDiskUnusable: (node: string) => boolean = () => false,
): Step {
  const { confState } = configuration
  if (isJoint(configuration)) return { kind: 'wait', for: 'the joint configuration to end' }
  const voters = new Set(confState.voters)
  const learners = new Set(confState.learners)
  const wanted = [...operation.voters, ...operation.learners]
  const missing = wanted.find(({ replica }) => !voters.has(replica) && !learners.has(replica))
  if (missing !== undefined) return singleChange('addLearner', missing.replica, [missing])
  const promoted = operation.voters.filter(({ replica }) => !voters.has(replica))
  const late = promoted.find(({ replica }) => !isCaughtUp(replica))
  if (late !== undefined) return { kind: 'wait', for: `${late.node} to catch up` }
  const targetVoters = new Set(operation.voters.map(({ replica }) => replica))
  const demoted = confState.voters.filter(replica => !targetVoters.has(replica))
  if (promoted.length > 0 || demoted.length > 0) {
    const behind = operation.voters.filter(({ replica }) => !isCaughtUp(replica))
    if (2 * behind.length >= operation.voters.length)
      return { kind: 'wait', for: `${behind[0]!.node} to catch up` }
    if (demoted.includes(leader)) {
      const successors = operation.voters
        .filter(({ node, replica }) => voters.has(replica) && (isCaughtUp(replica) || !isAbsent(node)))
        .filter(({ node }) => promoted.length === 0 || !isDiskUnusable(node))
        .map(({ replica }) => replica)
      // No remaining voter can take over, so the leader keeps its vote until the new voters are promoted.
      if (successors.length > 0) return { kind: 'transfer', to: successors }
    }
    const others = demoted.filter(replica => replica !== leader)
    const changes: ConfChangeSingle[] = [
      ...promoted.map(({ replica }): ConfChangeSingle => ({ kind: 'addNode', replica })),
      ...others.map((replica): ConfChangeSingle => ({ kind: 'addLearner', replica })),
    ]
    return { kind: 'change', changes, added: [] }
  }
  const unwanted = confState.learners.find(replica => !wanted.some(member => member.replica === replica))
  if (unwanted !== undefined) return singleChange('removeNode', unwanted)
  // A learner on an absent node catches up if the node returns. Waiting for it would block later operations.
  const waiting = operation.learners.find(({ node, replica }) => !isAbsent(node) && !isCaughtUp(replica))
  if (waiting !== undefined) return { kind: 'wait', for: `${waiting.node} to catch up` }
  // An operation takes at least one step before it closes. That step fences off older operations under any leader.
  return configuration.operation < operation.id ? singleChange('updateNode', leader) : { kind: 'close' }
}

function singleChange(kind: ConfChangeSingle['kind'], replica: number, added: readonly Member[] = []): Step {
  return { kind: 'change', changes: [{ kind, replica }], added }
}
