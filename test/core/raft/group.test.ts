import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import fc from 'fast-check'
import { emptyBytes } from '../../../src/base/lib/bytes.ts'
import type { ConfChange, ConfChangeSingle } from '../../../src/core/raft/types.ts'
import { Group } from './group.ts'

const size = 5
/** Favors the initial voters, so that operations interact. */
const id = fc.constantFrom(1, 1, 2, 2, 3, 3, 4, 5)
const at = fc.nat({ max: 30 })

const single: fc.Arbitrary<ConfChangeSingle> = fc.record({
  kind: fc.constantFrom('addNode', 'addLearner', 'removeNode'),
  replica: id,
})
const everybody = Array.from({ length: size }, (_, i) => i + 1)
/** Replaces the whole voter set. The joint configuration is least forgiving when few or no voters remain. */
const swap: fc.Arbitrary<ConfChangeSingle[]> = fc
  .subarray(everybody, { minLength: 1, maxLength: 3 })
  .map(voters =>
    everybody.map(replica => ({ kind: voters.includes(replica) ? 'addNode' : 'removeNode', replica })),
  )
const change: fc.Arbitrary<ConfChange> = fc.record({
  transition: fc.constantFrom('auto', 'implicit', 'explicit'),
  // An empty change leaves a joint configuration.
  changes: fc.oneof(fc.array(single, { maxLength: 3 }), swap),
  context: fc.constant(emptyBytes),
})

type Act = (group: Group) => void
const act = <A extends unknown[]>(
  weight: number,
  args: fc.Arbitrary<A>,
  run: (group: Group, ...args: A) => void,
) => ({
  weight,
  arbitrary: args.map((values): Act => {
    const step: Act = group => run(group, ...values)
    return Object.assign(step, { [fc.toStringMethod]: () => `${run} of ${JSON.stringify(values)}` })
  }),
})

const one = fc.tuple(id)
const acts = fc.oneof(
  act(24, fc.tuple(at), (group, k) => group.deliver(k)),
  act(8, one, (group, a) => group.turn(a)),
  act(3, fc.tuple(at), (group, k) => group.drop(k)),
  act(3, fc.tuple(at), (group, k) => group.duplicate(k)),
  act(6, one, (group, a) => group.tick(a)),
  act(10, one, (group, a) => group.ready(a)),
  act(8, one, (group, a) => group.append(a)),
  act(6, one, (group, a) => group.apply(a)),
  act(4, one, (group, a) => group.propose(a)),
  act(4, one, (group, a) => group.campaign(a)),
  act(4, one, (group, a) => group.read(a)),
  act(4, one, (group, a) => group.compact(a)),
  act(1, fc.tuple(id, id), (group, a, b) => group.transfer(a, b)),
  act(2, fc.tuple(id, fc.constantFrom(0, 0, 1, 3)), (group, a, survivors) => group.crash(a, survivors)),
  act(2, fc.tuple(id, change), (group, a, wanted) => group.change(a, wanted)),
  act(1, fc.tuple(fc.subarray(everybody)), (group, side) => group.partition(side)),
  act(1, fc.tuple(fc.integer({ min: 1, max: 12 })), (group, rounds) => group.heal(rounds)),
)

describe('a group with crashing replicas on a network that drops, duplicates and reorders', () => {
  it('keeps every safety property and converges once the faults stop', () => {
    const requested = process.env.RAFT_RUNS
    const seen = { elections: 0, reads: 0, snapshots: 0 }
    fc.assert(
      fc.property(
        fc.boolean(),
        fc.array(acts, { minLength: 300, maxLength: 1_500, size: 'max' }),
        (preVote, steps) => {
          const group = new Group(size, [1, 2, 3], preVote)
          for (const step of steps) step(group)
          group.heal(80)
          // Without pre-vote and CheckQuorum, Raft is safe but may not make progress. Removed replicas that were not
          // notified campaign forever, and a partitioned leader never learns that it is (thesis §4.2.3, §6.2).
          if (!preVote) return
          const leader = group.members.find(({ raw }) => raw.isLeader)
          assert.ok(leader !== undefined, 'nobody leads')
          group.propose(leader.id)
          group.read(leader.id)
          group.heal(10)
          const { config, commit, lastIndex } = leader.raw.status()
          assert.equal(commit, lastIndex)
          for (const voter of config.voters) {
            const { applied, state } = group.member(voter)
            assert.deepEqual({ voter, applied, state }, { voter, applied: commit, state: leader.state })
          }
          seen.elections += group.elections
          seen.reads += group.readsServed
          seen.snapshots += group.snapshotsInstalled
        },
      ),
      {
        numRuns: Number(requested ?? 300),
        includeErrorInReport: true,
        endOnFailure: true,
      },
    )
    // The test proves nothing about events that never occurred.
    for (const [description, count] of Object.entries(seen)) assert.ok(count > 0, `no ${description}`)
  })
})
