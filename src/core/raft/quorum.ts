/**
 * Majority and joint quorums. They decide the highest index that a quorum has stored (Raft §5.3) and the outcome of a
 * vote (§5.2). A joint configuration needs both voter lists (§6): its index is the smaller of the two, and a vote is
 * lost as soon as either half loses it.
 */
import type { ConfState } from './types.ts'

export type VoteResult = 'won' | 'lost' | 'pending'

/** The index that each voter has acknowledged, or undefined if it has not responded yet. */
export interface AckedIndexes {
  ackedIndex(id: number): number | undefined
}

export const quorumOf = (voters: readonly number[]): number => (voters.length >> 1) + 1

/** A sort buffer shared by all calls. Raft runs on one thread, and groups are small. */
const scratch: number[] = []

/** The highest index stored by a majority. Infinite without voters, so that an empty joint half has no effect. */
export function majorityIndex(voters: readonly number[], acked: AckedIndexes): number {
  const count = voters.length
  if (count === 0) return Number.POSITIVE_INFINITY
  // Ascending insertion sort: fast for 3, 5 or 7 voters, and allocation-free.
  for (let i = 0; i < count; i++) {
    const index = acked.ackedIndex(voters[i]!) ?? 0
    let at = i
    for (; at > 0 && scratch[at - 1]! > index; at--) scratch[at] = scratch[at - 1]!
    scratch[at] = index
  }
  // A quorum of voters has stored at least the value at this position.
  return scratch[count - quorumOf(voters)]!
}

export function jointIndex(
  voters: readonly number[],
  outgoing: readonly number[],
  acked: AckedIndexes,
): number {
  return Math.min(majorityIndex(voters, acked), majorityIndex(outgoing, acked))
}

/** Whether `ids` include a majority of both voter lists. */
export function isJointQuorum({ voters, votersOutgoing }: ConfState, ids: readonly number[]): boolean {
  return isMajority(voters, ids) && (votersOutgoing.length === 0 || isMajority(votersOutgoing, ids))
}

function isMajority(voters: readonly number[], ids: readonly number[]): boolean {
  let count = 0
  for (const id of voters) if (ids.includes(id)) count++
  return count >= quorumOf(voters)
}

/** An empty voter list wins every vote, so that an empty joint half has no effect. */
export function majorityVote(voters: readonly number[], votes: ReadonlyMap<number, boolean>): VoteResult {
  if (voters.length === 0) return 'won'
  let granted = 0
  let missing = 0
  for (const id of voters) {
    const vote = votes.get(id)
    if (vote === undefined) missing++
    else if (vote) granted++
  }
  const quorum = quorumOf(voters)
  if (granted >= quorum) return 'won'
  return granted + missing >= quorum ? 'pending' : 'lost'
}

export function jointVote(
  voters: readonly number[],
  outgoing: readonly number[],
  votes: ReadonlyMap<number, boolean>,
): VoteResult {
  const one = majorityVote(voters, votes)
  const two = majorityVote(outgoing, votes)
  if (one === two) return one
  return one === 'lost' || two === 'lost' ? 'lost' : 'pending'
}
