/**
 * Forced recovery after a group has permanently lost its majority. An operator makes one surviving replica the sole
 * voter, with its entire log. This deliberately breaks Raft's guarantees: acknowledged entries that never reached the
 * survivor are lost, and its unacknowledged entries are committed. The caller writes the result to the journal.
 *
 * The configuration is placed past the end of the log, where no existing entry can override it. The new leader then
 * updates the metadata, because a group's own configuration is authoritative.
 */
import { RoundhouseError } from '../../../base/errors.ts'
import type { Random } from '../../../base/lib/prng.ts'
import { productionConfig } from '../../../core/raft/raft.ts'
import { RawNode } from '../../../core/raft/raw-node.ts'
import type { HardState } from '../../../core/raft/types.ts'
import { RaftStorage } from '../loop/raft-storage.ts'
import type { Journal } from '../ports.ts'
import {
  blankConfiguration,
  type Configuration,
  decodeChange,
  isJoint,
  nextConfiguration,
  noConfState,
} from './configuration.ts'

export interface Survivor {
  readonly replica: number
  readonly configuration: Configuration
  /** The position of its checkpoint, or its initial position. */
  readonly applied: { readonly index: number; readonly term: number }
  readonly lastIndex: number
}

/** Applies all later configuration changes in the log, since it is no longer known which of them were committed. */
export function configurationAtEnd(
  journal: Journal,
  survivor: Survivor & { readonly hardState: HardState },
  random: Random,
): Configuration {
  const { replica: id, hardState, lastIndex } = survivor
  const applied = survivor.applied.index
  let { configuration } = survivor
  const storage = new RaftStorage(
    journal,
    id,
    { hardState, confState: configuration.confState },
    () => null,
    reason => {
      throw new RoundhouseError('CORRUPT', { where: `the journal of replica ${id}`, what: reason })
    },
  )
  const raft = new RawNode({ ...productionConfig, id, applied, random }, storage)
  for (let index = applied + 1; index <= lastIndex; index++) {
    const entry = storage.entries(index, index + 1, Number.MAX_SAFE_INTEGER)?.[0]
    if (entry?.kind !== 'confChange') continue
    const change = raft.decodeConfChange(entry)
    const context = decodeChange(change.context)
    const isStale = context !== null && context.expectedIndex !== configuration.index
    if (isStale || (context === null && !isJoint(configuration))) continue
    configuration = nextConfiguration(configuration, index, raft.applyConfChange(change), context)
  }
  return configuration
}

/** Far more elections than a survivor can have missed. */
const skippedTermsMin = 1_000_000

/**
 * The lost voters may have used the terms that follow the survivor's. An archive identifies an entry by its index and term, so it
 * would take the survivor's new entries for a continuation of theirs. The time `at` separates the recoveries of different survivors.
 */
export function forcedHardState({ term, commit }: HardState, at: number): HardState {
  return { term: term + skippedTermsMin + (at % skippedTermsMin), vote: 0, commit }
}

export type Verdict =
  /** A quorum survives, so the group can elect a leader without help. */
  | { readonly kind: 'healthy' }
  /** The replica has not caught up with its addition to the group, or was removed. It must never be forced. */
  | { readonly kind: 'nonMember' }
  /** Voters survive on other nodes too. Only one replica may be forced, and `wins` was not set. */
  | { readonly kind: 'others'; readonly nodes: readonly string[] }
  | { readonly kind: 'forced'; readonly configuration: Configuration; readonly lost: readonly string[] }

/**
 * @param lost the nodes that will never return
 * @param wins forces this replica even if voters survive on other nodes
 * @param at the time in ms, which must exceed that of every earlier forced recovery in this directory
 */
export function forceConfiguration(
  survivor: Survivor,
  lost: ReadonlySet<string>,
  wins: boolean,
  at: number,
): Verdict {
  const { replica, configuration, applied, lastIndex } = survivor
  const { confState, members } = configuration
  // A new replica starts from the group's first configuration, so it has neither the data nor the current voters.
  if (!members.some(member => member.replica === replica)) return { kind: 'nonMember' }
  const nodeOf = (id: number) => members.find(member => member.replica === id)?.node ?? ''
  const isLeft = (id: number) => id === replica || !lost.has(nodeOf(id))
  const hasQuorum = (voters: readonly number[]) => voters.filter(isLeft).length * 2 > voters.length
  // In a joint configuration both halves must agree (Raft §6).
  const halves = [confState.voters, confState.votersOutgoing].filter(voters => voters.length > 0)
  if (halves.length > 0 && halves.every(hasQuorum)) return { kind: 'healthy' }
  const voters = [...new Set([...confState.voters, ...confState.votersOutgoing])]
  const others = voters.filter(id => id !== replica && isLeft(id)).map(nodeOf)
  if (others.length > 0 && !wins) return { kind: 'others', nodes: others }
  return {
    kind: 'forced',
    lost: voters
      .filter(id => !isLeft(id))
      .map(nodeOf)
      .sort(),
    configuration: {
      ...blankConfiguration(configuration.group, configuration.doublings),
      // No configuration entry in the log expects an index past its end, so none of them will apply.
      index: lastIndex + 1,
      operation: configuration.operation,
      members: [{ replica, node: nodeOf(replica) }],
      confState: { ...noConfState, voters: [replica] },
      forced: { at, applied: { index: applied.index, term: applied.term } },
    },
  }
}
