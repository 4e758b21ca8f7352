import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { Prng } from '../../src/base/lib/prng.ts'
import { type AnomalyKind, anomalyText, findAnomaly } from './check.ts'
import type { Step, Transaction } from './history.ts'

/** Parses steps such as `x+1 y=1,2 z=`. An append may give the length of its list: `x+1@3`. */
function transaction(text: string, facts: Partial<Transaction> = {}): Transaction {
  const steps = text.split(' ').map((word): Step => {
    const [key, sign, rest] = [word[0]!, word[1], word.slice(2)]
    if (sign === '=') return { kind: 'read', key, elements: rest === '' ? [] : rest.split(',') }
    const [element, length] = rest.split('@') as [string, string?]
    return { kind: 'append', key, element, ...(length === undefined ? {} : { length: Number(length) }) }
  })
  return { process: 'p', steps, outcome: 'committed', calledAt: 0, returnedAt: 10, ...facts }
}

const concurrent = (...texts: string[]) => texts.map(text => transaction(text))
const sequential = (...texts: string[]) =>
  texts.map((text, i) => transaction(text, { process: `p${i}`, calledAt: 2 * i, returnedAt: 2 * i + 1 }))
const later = (text: string, calledAt = 20) => transaction(text, { calledAt, returnedAt: calledAt + 1 })
const unknown = (text: string) => transaction(text, { outcome: 'unknown' })

type Bug = 'applies twice' | 'applies half' | 'applies an aborted one' | 'drops one' | 'reads an old state'

/** The history of a serial execution, in which calls overlap. A bug strikes one transaction in ten. */
function simulate(random: Prng, count: number, keys: number, bug: Bug | null = null): Transaction[] {
  const states = [new Map<string, readonly string[]>()]
  const history: Transaction[] = []
  for (let at = 0; at < count; at++) {
    const outcome = (['aborted', 'unknown'] as const)[random.below(8)] ?? 'committed'
    const strikes = (which: Bug) => bug === which && random.below(10) === 0
    const state = new Map(states.at(-1))
    const view = strikes('reads an old state') ? states[Math.max(0, states.length - 5)]! : state
    const steps = Array.from({ length: 1 + random.below(4) }, (_, i): Step => {
      const key = 'uvwxyz'[random.below(keys)]!
      if (random.next() < 0.5) return { kind: 'read', key, elements: view.get(key) ?? [] }
      const element = `${at}.${i}`
      const copies = strikes('applies twice') ? 2 : i > 0 && strikes('applies half') ? 0 : 1
      state.set(key, [...(state.get(key) ?? []), ...Array<string>(copies).fill(element)])
      return { kind: 'append', key, element }
    })
    const isApplied = {
      committed: () => !strikes('drops one'),
      aborted: () => strikes('applies an aborted one'),
      unknown: () => random.next() < 0.5,
    }[outcome]()
    if (isApplied) states.push(state)
    // A client that gives up may do so before its transaction commits.
    const returnedAt = at + random.below(4) - (outcome === 'unknown' ? 3 : 0)
    const calledAt = Math.min(returnedAt, at - random.below(4))
    history.push({ process: `p${at}`, steps, outcome, calledAt, returnedAt })
  }
  return history
}

/** The definition of strict serializability: tries every order of every admissible set of transactions. */
function hasSerialOrder(rest: readonly Transaction[], state = new Map<string, readonly string[]>()): boolean {
  const required = rest.filter(({ outcome }) => outcome === 'committed')
  if (required.length === 0) return true
  return rest.some(next => {
    if (next.outcome === 'aborted' || required.some(({ returnedAt }) => returnedAt < next.calledAt))
      return false
    const after = new Map(state)
    for (const step of next.steps) {
      const list = after.get(step.key) ?? []
      if (step.kind === 'append') after.set(step.key, [...list, step.element])
      else if (next.outcome === 'committed' && step.elements.join() !== list.join()) return false
    }
    return hasSerialOrder(
      rest.filter(each => each !== next),
      after,
    )
  })
}

/** Changes one read, the outcome or the times of one transaction. The result may still be correct. */
function disturb(random: Prng, history: readonly Transaction[]): Transaction[] {
  const at = random.below(history.length)
  const victim = history[at]!
  const draw = random.below(6)
  if (draw === 0)
    return history.with(at, { ...victim, outcome: random.next() < 0.5 ? 'aborted' : 'committed' })
  const calledAt = random.below(history.length + 4) - 2
  if (draw === 1) return history.with(at, { ...victim, calledAt, returnedAt: calledAt })
  const steps = victim.steps.map(step => {
    if (step.kind === 'append' || random.next() < 0.5) return step
    const all = history.flatMap(({ steps }) =>
      steps.flatMap(each => (each.kind === 'append' && each.key === step.key ? [each.element] : [])),
    )
    const elements = [
      all.slice(0, random.below(all.length + 1)),
      step.elements.slice(1),
      step.elements.toReversed(),
    ]
    return { ...step, elements: elements[Math.max(0, draw - 3)]! }
  })
  return history.with(at, { ...victim, steps })
}

describe('the checker for strict serializability', () => {
  const anomalies: readonly (readonly [AnomalyKind, string, readonly Transaction[]])[] = [
    ['garbage read', 'an element that was never appended', concurrent('x+1', 'x=1,9')],
    ['duplicate append', 'a retry that was applied again', [unknown('x+1'), later('x=1,1')]],
    ['aborted read', 'an effect of a rejection', [transaction('x+1', { outcome: 'aborted' }), later('x=1')]],
    ['intermediate read', 'a state inside a transaction', concurrent('x+1 x+2', 'x=1', 'x=1,2')],
    ['internal inconsistency', 'a read that misses its own append', concurrent('x+1 x=')],
    ['internal inconsistency', 'a read of its own later append', concurrent('x=1 x+1')],
    ['incompatible order', 'two orders of one list', concurrent('x+1', 'x+2', 'x=1,2', 'x=2,1')],
    ['torn append', 'an append between those of another', concurrent('x+1 x+2', 'x+3', 'x=1,3,2')],
    ['wrong length', 'a reply from a trial run that differs', concurrent('x+1@1', 'x+2@1', 'x=1,2')],
    ['lost append', 'half of an acknowledged transaction', sequential('x+1 y+1', 'x=1', 'y=')],
    ['write cycle', 'opposite orders in two keys', concurrent('x+1 y+1', 'x+2 y+2', 'x=1,2 y=2,1')],
    ['circular information flow', 'two that read each other', concurrent('x+1 y=1', 'y+1 x=1')],
    ['read skew', 'a read of half a transaction', concurrent('x+1 y+1', 'x=1 y=')],
    ['read skew', 'a lost update', concurrent('x= x+1', 'x= x+2', 'x=1,2')],
    ['read skew', 'a nonrepeatable read', concurrent('x+1', 'x= x=1')],
    ['write skew', 'two that miss each other', concurrent('x= y+1', 'y= x+1')],
    ['write skew', 'a long fork', concurrent('x+1', 'y+1', 'x=1 y=', 'x= y=1')],
    ['real-time cycle', 'a stale read', sequential('x+1', 'x=', 'x=1')],
    ['real-time cycle', 'a read from the future', sequential('x=1', 'x+1')],
    ['real-time cycle', 'half of an unknown outcome', [unknown('x+1 y+1'), later('x=1'), later('y=', 30)]],
  ]
  for (const [kind, description, history] of anomalies)
    it(`reports ${description} as: ${kind}`, () => assert.equal(findAnomaly(history)?.kind, kind))

  it('lets an unknown outcome commit late or never', () => {
    assert.equal(findAnomaly([unknown('x+1 y+1'), later('x= y=')]), null)
    assert.equal(findAnomaly([unknown('x+1 y+1'), later('x='), later('x=1 y=1', 30)]), null)
  })

  it('explains a cycle with only the transactions that it needs', () => {
    const history = sequential('x+1', 'y+1', 'y+2', 'y=1,2', 'x=', 'x=1')
    assert.equal(
      anomalyText(findAnomaly(history)!),
      [
        'real-time cycle: T1 read x before T2 appended 1; T2 returned before T1 started',
        '    T1 = p4, committed, from 8 to 9: read x []',
        '    T2 = p0, committed, from 0 to 1: append x 1',
      ].join('\n'),
    )
  })

  it('accepts serial executions, including a long one', () => {
    for (let seed = 1; seed <= 50; seed++)
      assert.equal(findAnomaly(simulate(new Prng(seed), seed === 1 ? 3_000 : 60, 1 + (seed % 6))), null)
  })

  const planted: Record<Bug, readonly AnomalyKind[]> = {
    'applies twice': ['duplicate append'],
    'applies half': ['internal inconsistency', 'intermediate read', 'torn append', 'lost append'],
    'applies an aborted one': ['aborted read'],
    'drops one': ['incompatible order', 'lost append'],
    'reads an old state': ['internal inconsistency', 'read skew', 'write skew', 'real-time cycle'],
  }
  for (const [bug, kinds] of Object.entries(planted))
    it(`catches a database that ${bug}`, () => {
      for (let seed = 1; seed <= 10; seed++) {
        const found = findAnomaly(simulate(new Prng(seed), 600, 6, bug as Bug))
        assert(found !== null && kinds.includes(found.kind), `seed ${seed}: ${found && anomalyText(found)}`)
      }
    })

  it('agrees with a search of all orders on small histories', () => {
    const verdicts = { correct: 0, wrong: 0 }
    for (let seed = 1; seed <= 2_000; seed++) {
      const random = new Prng(seed)
      const history = disturb(random, disturb(random, simulate(random, 2 + random.below(5), 2)))
      const found = findAnomaly(history)
      assert.equal(found === null, hasSerialOrder(history), `seed ${seed}: ${found && anomalyText(found)}`)
      verdicts[found === null ? 'correct' : 'wrong']++
    }
    assert(verdicts.correct > 500 && verdicts.wrong > 500, JSON.stringify(verdicts))
  })
})
