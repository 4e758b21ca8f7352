import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import {
  nodeWideKind,
  type Queued,
  type QueueOwner,
  TransactionQueue,
} from '../../../../src/cluster/node/transactions/queue.ts'
import { transactionLimits } from '../../../../src/core/keyspace/transactions/limits.ts'
import { ManualClock } from '../../../support/manual-clock.ts'

type Job = Queued & { readonly name: string }

const commitMs = 10

const queueOf = (owner: Partial<QueueOwner<Job>> & Pick<QueueOwner<Job>, 'run'>, clock = new ManualClock()) =>
  new TransactionQueue<Job>({
    clock,
    noteProgress: () => {},
    nodeWideMax: () => 1,
    usualCommitMs: () => commitMs,
    ...owner,
  })

/** Adds the jobs in order, and returns the names in each commit in the order of their start. */
async function commitsOf(...jobs: readonly Job[]): Promise<string[]> {
  const started: string[] = []
  const clock = new ManualClock()
  const queue = queueOf(
    { run: async shared => started.push(shared.map(({ name }) => name).join('+')) > 0 },
    clock,
  )
  for (const each of jobs) queue.add(each)
  await new Promise(setImmediate)
  await clock.pass(commitMs)
  return started
}

/** Each letter of the name is a key, which is written if it is in upper case. */
function job(name: string, commitKind: string | null = 'write'): Job {
  const locks = new Map([...name].map(letter => [letter.toLowerCase(), letter < 'a']))
  return { name, locks, commitKind, operations: 1, bytes: 1 }
}

describe('the queue of a coordinator', () => {
  it('starts transactions at once if they share no key or only read it', async () => {
    assert.deepEqual(await commitsOf(job('Ac'), job('A'), job('Bc')), ['Ac', 'Bc', 'A'])
  })

  it('gives those that have waited one commit, also past one that must run alone', async () => {
    const jobs = [job('A'), job('AB'), job('BC'), job('C', null), job('CD')]
    assert.deepEqual(await commitsOf(...jobs), ['A', 'AB+BC+CD', 'C'])
  })

  it('lets kinds that alternate on a key take turns, with one commit for each', async () => {
    const jobs = ['A', 'Ab', 'Ac', 'Ad', 'Ae'].map((name, i) =>
      job(name, i % 2 === 0 ? 'write' : 'procedure'),
    )
    assert.deepEqual(await commitsOf(...jobs), ['A', 'Ab+Ad', 'Ac+Ae'])
  })

  it('passes a waiting transaction only once', async () => {
    const started: string[] = []
    const ends = new Map<string, () => void>()
    const queue = queueOf({
      run: jobs =>
        new Promise(resolve => {
          started.push(jobs.map(({ name }) => name).join('+'))
          ends.set(started.at(-1)!, () => resolve(true))
        }),
    })
    const end = async (name: string) => {
      ends.get(name)!()
      await new Promise(setImmediate)
    }
    for (const each of [job('X', null), job('A'), job('Ab'), job('XY', null), job('AY')]) queue.add(each)
    await end('A')
    for (const each of [job('Ac'), job('AYd')]) queue.add(each)
    await end('Ab+AY')
    assert.deepEqual(started, ['X', 'A', 'Ab+AY', 'Ac'])
  })

  it('runs one node-wide commit at a time, for all that have waited whatever their keys', async () => {
    const jobs = ['A', 'B', 'C', 'CD'].map(name => job(name, nodeWideKind))
    assert.deepEqual(await commitsOf(...jobs, job('E')), ['A', 'E', 'B+C+CD'])
  })

  it('waits for the clients of a node-wide commit to return, but rarely if they do not', async () => {
    const started: string[] = []
    const clock = new ManualClock()
    const queue = queueOf(
      { run: async jobs => started.push(jobs.map(({ name }) => name).join('+')) > 0 },
      clock,
    )
    const startedAfter = async (...names: string[]) => {
      for (const name of names) queue.add(job(name, nodeWideKind))
      await new Promise(setImmediate)
      return started.splice(0)
    }
    assert.deepEqual(await startedAfter('A', 'B', 'C'), ['A'])
    assert.deepEqual(await startedAfter('A'), ['B+C+A'])
    assert.deepEqual(await startedAfter('A', 'B'), [])
    assert.deepEqual(await startedAfter('C'), ['A+B+C'])
    assert.deepEqual(await startedAfter('A'), [])
    await clock.pass(commitMs)
    assert.deepEqual(await startedAfter(), ['A'])
    assert.deepEqual(await startedAfter('A', 'B'), ['A', 'B'])
  })

  it('reports progress to those behind an applied transaction, and to no others', async () => {
    const noted: string[] = []
    const queue = queueOf({
      run: ([first]) => (first!.name === 'X' ? new Promise(() => {}) : Promise.resolve(first!.name === 'A')),
      noteProgress: ({ name }) => noted.push(name),
    })
    for (const name of ['X', 'A', 'B', 'Xc', 'Ac', 'Bc']) queue.add(job(name, null))
    await new Promise(setImmediate)
    assert.deepEqual(noted, ['Ac'])
  })

  it('reports progress to those that wait only behind other waiting transactions', async () => {
    const noted: string[] = []
    const queue = queueOf({
      run: ([first]) => (first!.name === 'A' ? Promise.resolve(true) : new Promise(() => {})),
      noteProgress: ({ name }) => noted.push(name),
    })
    for (const name of ['X', 'A', 'XY', 'AB', 'BC', 'YZ', 'CD']) queue.add(job(name, null))
    await new Promise(setImmediate)
    assert.deepEqual(noted, ['AB', 'BC', 'CD'])
  })

  it('reports no progress through a key that both transactions only read', async () => {
    const noted: string[] = []
    const queue = queueOf({
      run: ([first]) => (first!.name === 'A' ? Promise.resolve(true) : new Promise(() => {})),
      noteProgress: ({ name }) => noted.push(name),
    })
    for (const name of ['X', 'A', 'Abc', 'Xb', 'C', 'Ac', 'Xc']) queue.add(job(name, null))
    await new Promise(setImmediate)
    assert.deepEqual(noted, ['Abc', 'C', 'Ac', 'Xc'])
  })

  it('holds transactions in order while too many keys are in use', async context => {
    const { runningKeysMax } = transactionLimits
    context.after(() => Object.assign(transactionLimits, { runningKeysMax }))
    transactionLimits.runningKeysMax = 3
    assert.deepEqual(await commitsOf(job('AB'), job('CDEF'), job('G')), ['AB', 'CDEF', 'G'])
  })

  it('runs one solitary transaction at a time, and the others beside it', async () => {
    const events: string[] = []
    const queue = queueOf({
      run: async ([first]) => {
        events.push(`start ${first!.name}`)
        await Promise.resolve()
        events.push(`end ${first!.name}`)
        return true
      },
    })
    const solitary = (name: string): Job => ({ ...job(''), name, isSolitary: true })
    for (const each of [job('A'), solitary('1'), solitary('2'), job('B')]) queue.add(each)
    await new Promise(setImmediate)
    assert.deepEqual(events, ['start A', 'start 1', 'start B', 'end A', 'end 1', 'end B', 'start 2', 'end 2'])
  })
})
