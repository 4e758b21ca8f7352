/**
 * Stateless validation of messages from peers.
 *
 * A message that no correct replica would send is rejected here, so the algorithm can assume that entries follow the
 * previous index, that terms never decrease, and that a snapshot is present and restorable. Checks that need state,
 * such as a stale term or an unknown sender, are in raft.ts.
 */
import type { ConfState, Entry, Message } from './types.ts'

/** Far below 2^53, so that values derived from a message remain safe integers. */
const numberMax = 2 ** 52

const isCount = (value: number): boolean => value >= 0 && value <= numberMax && Number.isInteger(value)

/** Validates a message between replicas. Responses from a replica's own storage are trusted. */
export function isWellFormed(message: Message): boolean {
  const { kind, from, term, logTerm, index, entries, commit, leaderCommit, rejectHint, snapshot } = message
  if (!isCount(from) || !isCount(term) || !isCount(logTerm) || !isCount(index)) return false
  if (!isCount(commit) || !isCount(leaderCommit) || !isCount(rejectHint)) return false
  switch (kind) {
    // These three kinds carry no term, since the sender may not know one.
    case 'MsgProp':
      return entries.length > 0
    case 'MsgReadIndex':
    case 'MsgTransferLeader':
      return from !== 0
    case 'MsgApp':
      return from !== 0 && term !== 0 && areConsecutive(entries, index, logTerm, term)
    case 'MsgSnap':
      return (
        from !== 0 &&
        term !== 0 &&
        snapshot !== null &&
        isCount(snapshot.meta.index) &&
        isCount(snapshot.meta.term) &&
        snapshot.meta.term <= term &&
        isConfState(snapshot.meta.confState)
      )
    default:
      return from !== 0 && term !== 0
  }
}

/** Indexes increase by one, and terms never decrease or exceed the message's term (Raft §5.3). */
function areConsecutive(entries: readonly Entry[], index: number, logTerm: number, term: number): boolean {
  let lastTerm = logTerm
  for (let i = 0; i < entries.length; i++) {
    const entry = entries[i]!
    if (entry.index !== index + 1 + i || !(entry.term >= lastTerm)) return false
    lastTerm = entry.term
  }
  return lastTerm <= term
}

/** Whether a valid sequence of changes could produce this configuration (confchange.ts). */
function isConfState({ voters, votersOutgoing, learners, learnersNext, autoLeave }: ConfState): boolean {
  if (voters.length === 0) return false
  for (const ids of [voters, votersOutgoing, learners, learnersNext]) {
    if (new Set(ids).size !== ids.length) return false
    if (!ids.every(id => isCount(id) && id > 0)) return false
  }
  if (votersOutgoing.length === 0 && (learnersNext.length > 0 || autoLeave)) return false
  if (learners.some(id => voters.includes(id) || votersOutgoing.includes(id))) return false
  return learnersNext.every(id => votersOutgoing.includes(id) && !voters.includes(id))
}
