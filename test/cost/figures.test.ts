import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { type Recording, risesOf } from './figures.ts'
import { instructionsByFunction, instructionsIn } from './profiles.ts'

describe('the check of costs', () => {
  const set = { instructions: 1_000, bytes: 100, messages: 10, syncs: 0 }
  const recording: Recording = { why: '', platform: 'here', workloads: { set } }

  it('accepts a rise of 3%, any fall, and figures that were not counted', () => {
    assert.deepEqual(risesOf('set', { bytes: 103, messages: 1, syncs: 0 }, recording, 'here'), [])
  })

  it('names each figure that has risen by more', () => {
    assert.deepEqual(risesOf('set', { ...set, instructions: 1_031, syncs: 0.5 }, recording, 'here'), [
      'set: instructions rose from 1000 to 1031',
      'set: syncs rose from 0 to 0.5',
    ])
  })

  it('compares only messages, writes and syncs on another platform', () => {
    const metrics = { instructions: 2_000, bytes: 200, messages: 20 }
    assert.deepEqual(risesOf('set', metrics, recording, 'elsewhere'), ['set: messages rose from 10 to 20'])
  })

  it('rejects a workload that has no figures', () => {
    assert.deepEqual(risesOf('get', set, recording, 'here'), ['get: no figures are recorded'])
  })
})

describe('a Callgrind dump', () => {
  const dump = [
    'summary: 60',
    'fn=0x0000000000001000',
    '0x1004 10',
    'cfn=Builtins_FindOrderedHashMapEntry',
    'calls=2 0x9000',
    '0x1008 45',
    '0x2000 5',
    'fn=Builtins_FindOrderedHashMapEntry',
    '0x9000 45',
  ].join('\n')

  it("is attributed to JavaScript functions through V8's list of generated code", () => {
    assert.equal(instructionsIn(dump), 60)
    assert.deepEqual(
      instructionsByFunction(dump, '1000 20 JS:*turn file:///app/dist/shard/loop/host.js:295:9\n'),
      {
        'turn shard/loop/host.js:295': 10,
        'turn shard/loop/host.js:295 → Builtins_FindOrderedHashMapEntry': 45,
        '0x0000000000001000': 5,
        Builtins_FindOrderedHashMapEntry: 45,
      },
    )
  })
})
