import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { type Queued, TransactionQueue } from '../../../../src/cluster/node/transactions/queue.ts'
import { transactionLimits } from '../../../../src/core/keyspace/transactions/limits.ts'

type Job = Queued & { readonly name: string }

/** Adds the jobs in order, and returns the names in each batch in the order of their start. */
async function batchesOf(...jobs: readonly Job[]): Promise<string[]> {
  const started: string[] = []
  const queue = new TransactionQueue<Job>(
    async batch => void started.push(batch.map(({ name }) => name).join('+')),
  )
  for (const each of jobs) queue.add(each)
  await new Promise(setImmediate)
  return started
}

/** Each letter of the name is a key, which is written if it is in upper case. */
function job(name: string, batchKind: string | null = 'write'): Job {
  const locks = new Map([...name].map(letter => [letter.toLowerCase(), letter < 'a']))
  return { name, locks, batchKind, operations: 1, bytes: 1 }
}

describe('the queue of a coordinator', () => {
  it('starts transactions at once if they share no key or only read it', async () => {
    assert.deepEqual(await batchesOf(job('Ac'), job('A'), job('Bc')), ['Ac', 'Bc', 'A'])
  })

  it('batches those that have waited, without passing one that must run alone', async () => {
    const jobs = [job('A'), job('AB'), job('BC'), job('C', null), job('CD')]
    assert.deepEqual(await batchesOf(...jobs), ['A', 'AB+BC', 'C', 'CD'])
  })

  it('holds transactions in order while too many keys are in use', async context => {
    const { runningKeysMax } = transactionLimits
    context.after(() => Object.assign(transactionLimits, { runningKeysMax }))
    transactionLimits.runningKeysMax = 3
    assert.deepEqual(await batchesOf(job('AB'), job('CDEF'), job('G')), ['AB', 'CDEF', 'G'])
  })

  it('runs one solitary transaction at a time, and the others beside it', async () => {
    const events: string[] = []
    const queue = new TransactionQueue<Job>(async ([first]) => {
      events.push(`start ${first!.name}`)
      await Promise.resolve()
      events.push(`end ${first!.name}`)
    })
    const solitary = (name: string): Job => ({ ...job(''), name, isSolitary: true })
    for (const each of [job('A'), solitary('1'), solitary('2'), job('B')]) queue.add(each)
    await new Promise(setImmediate)
    assert.deepEqual(events, ['start A', 'start 1', 'start B', 'end A', 'end 1', 'end B', 'start 2', 'end 2'])
  })
})
