import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { Model, newStream } from './model.ts'
import { planOf, shrink, stepsText, withSteps } from './plan.ts'
import { everything, expectRestored, select } from './restored.ts'
import { defaultSettings, emptyState, nameOf, type Settings, type State } from './state.ts'
import type { Outcome } from './stream-model.ts'

const name = nameOf({ kind: 'key', database: 0, key: 'k' })
const keyState = (value: string | null): State => ({
  ...emptyState,
  values: new Map(value === null ? [] : [[name, value]]),
})

/** `a0 b1` are the records of key a at offset 0 and of key b at offset 1. All were appended long ago. */
function streamState(text: string, settings: Partial<Settings> = {}): State {
  const records = text
    .split(' ')
    .map(value => ({ key: value[0]!, value, header: null, offset: Number(value[1]), timestampMs: 1 }))
  const partitions = [{ start: 0, end: records.at(-1)!.offset + 1, records }]
  return {
    ...emptyState,
    streams: new Map([['s', { id: 1, settings: { ...defaultSettings, ...settings }, partitions }]]),
  }
}

const modelOf = (state: State) => Object.assign(new Model(), { state })

const allows = (model: Model, state: State) => {
  try {
    model.clone().check(state)
    return true
  } catch {
    return false
  }
}
const valuesOf = (model: Model) =>
  [null, 'old', 'saved', 'new'].filter(value => allows(model, keyState(value)))
const streamsOf = (model: Model, ...texts: string[]) => texts.filter(text => allows(model, streamState(text)))

describe('the model of the operations test', () => {
  it('allows a write as its outcome says', () => {
    const after = (outcome: Outcome) =>
      valuesOf(Object.assign(modelOf(keyState('old')), { writes: [{ name, value: 'new', outcome }] }))
    assert.deepEqual(
      [after('acknowledged'), after('unknown'), after('rejected')],
      [['new'], ['old', 'new'], ['old']],
    )
  })

  it('lets only an overwriting restore replace a concurrent write', () => {
    const after = (overwrites: boolean) => {
      const model = modelOf(emptyState)
      model.writes.push({ name, value: 'new', outcome: 'acknowledged' })
      const saved = select(modelOf(keyState('saved')).copy(), everything)
      expectRestored(model, saved, { overwrites, replacesEmptyStreams: false, isPartial: false })
      return valuesOf(model)
    }
    assert.deepEqual([after(false), after(true)], [['new'], ['saved', 'new']])
  })

  it('requires an acknowledged record exactly once, at its offset', () => {
    const model = modelOf(streamState('a0'))
    const append = { key: 'b', value: 'b1', header: null, stream: 's', partition: 0, sentMs: 1 }
    model.appends.push({ ...append, outcome: 'acknowledged', offset: 1 })
    assert.deepEqual(streamsOf(model, 'a0', 'a0 b1', 'b1', 'a0 b2', 'a0 b1 b1', 'c0 b1'), ['a0 b1'])
  })

  it('allows compaction only until the check that follows its end', () => {
    const model = modelOf(streamState('a0 b1 a2 b3', { compactAfterMs: 1_000 }))
    model.alter('s', { compactAfterMs: null })
    assert.deepEqual(streamsOf(model, 'b1 a2 b3', 'a2 b3', 'a0 b3'), ['b1 a2 b3', 'a2 b3'])
    model.check(streamState('b1 a2 b3'))
    assert.deepEqual(streamsOf(model, 'a0 b1 a2 b3', 'b1 a2 b3', 'a2 b3'), ['b1 a2 b3'])
  })

  it('requires a stream that was created', () => {
    const model = modelOf(emptyState)
    model.changeStream('s', () => [newStream(1, {})])
    assert.throws(() => model.check(emptyState), /a stream is missing/)
  })
})

describe('a plan of the operations test', () => {
  it('shrinks to the steps and clients that its failure needs', async () => {
    const whole = planOf(1)
    const failing = withSteps(whole, '0,1,2,3,4,5,6,7,8,9')!
    const shortest = await shrink(failing, async plan => /\b2q?,.*\b6,.*9/.test(stepsText(plan)))
    assert.equal(stepsText(shortest), '2q,6,9q')
  })
})
