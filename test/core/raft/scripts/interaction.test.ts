import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { parse } from './datadriven.ts'
import { InteractionScript } from './interaction.ts'

/** Runs one directive per line and returns the output of the last one. */
function play(...heads: readonly string[]): string[] {
  const script = new InteractionScript()
  const printed = heads.flatMap(head => parse(`${head}\n----\n`)).map(directive => script.run(directive))
  return printed.at(-1)!
}
const elected = (options = '') => [
  `add-nodes 3 voters=(1,2,3) index=10 ${options}`,
  'campaign 1',
  'stabilize',
]

describe('an interaction script', () => {
  it('rejects unknown directives and options', () => {
    assert.throws(
      () => play('add-nodes 1 voters=(1) index=2 colour=red'),
      /unknown option colour of add-nodes/,
    )
    assert.throws(() => play('add-nodes 1 voters=(1) index=2 read-only=maybe'), /unknown read-only maybe/)
    assert.throws(() => play('campaign 1 type=MsgApp'), /unknown option type of campaign/)
    assert.throws(() => play('sleep 1'), /unknown directive sleep/)
  })

  it('limits the appends in flight', () => {
    const lines = play(...elected('inflight=2'), 'propose 1 a', 'propose 1 b', 'propose 1 c', 'status 1')
    assert.equal(lines[1], '2: StateReplicate match=11 next=14 paused inflight=2[full]')
  })

  it('probes a follower that was reported unreachable, and resumes replication', () => {
    assert.equal(
      play(...elected(), 'report-unreachable 1 2', 'status 1')[1],
      '2: StateProbe match=11 next=12',
    )
    const after = play(...elected(), 'report-unreachable 1 2', 'tick-heartbeat 1', 'stabilize', 'status 1')
    assert.equal(after[1], '2: StateReplicate match=11 next=12')
  })

  it('keeps a follower loyal to its leader with lease-based reads', () => {
    const state = (options: string) => play(...elected(options), 'forget-leader 2', 'raft-state')[1]
    assert.equal(state('checkquorum=true'), '2: StateFollower (Voter) Term:1 Lead:0')
    assert.equal(state('checkquorum=true read-only=lease-based'), '2: StateFollower (Voter) Term:1 Lead:1')
  })

  it('sends a snapshot that the receiver accepts', () => {
    const joined = ['add-nodes 1 voters=(1,2,3) index=5', 'campaign 1', 'stabilize 1 2', 'raft-log 3']
    const two = 'add-nodes 2 voters=(1,2,3) index=10'
    assert.deepEqual(play(two, ...joined), ['log is empty: first index=6, last index=5'])
    const lines = play(
      two,
      ...joined,
      'send-snapshot 1 3',
      'deliver-msgs 3 type=MsgSnap',
      'process-ready 3',
      'raft-log 3',
    )
    assert.deepEqual(lines, ['log is empty: first index=12, last index=11'])
  })
})
