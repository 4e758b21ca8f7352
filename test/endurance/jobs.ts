/** A BullMQ queue in database 1. Every job whose `add` was acknowledged must run. */
import { Queue, Worker } from 'bullmq'
import { eventually } from '../support/cluster-harness.ts'
import { callMsMax, type Traffic, type Workload } from './traffic.ts'

/** The worker takes longer than this only if it has stopped, or if jobs are lost. */
const waitingJobsMax = 2_000

export function jobs(traffic: Traffic): Workload {
  const connection = { host: '127.0.0.1', port: traffic.port, db: 1 }
  const waiting = new Set<number>()
  const defaultJobOptions = { removeOnComplete: 100, removeOnFail: 100 }
  const queue = new Queue('soak', { connection, defaultJobOptions, streams: { events: { maxLen: 1_000 } } })
  // A job whose reply is lost in a failover stays locked until it counts as stalled.
  const stalls = { lockDuration: 10_000, stalledInterval: 5_000, maxStalledCount: 10 }
  const worker = new Worker<{ n: number }>('soak', async ({ data }) => waiting.delete(data.n), {
    connection,
    concurrency: 4,
    ...stalls,
  })
  queue.on('error', error => traffic.noteError('BullMQ queue', error))
  worker.on('error', error => traffic.noteError('BullMQ worker', error))
  const assertWaiting = (max: number) => {
    if (waiting.size > max) throw new Error(`${waiting.size} jobs have not run: ${[...waiting].slice(0, 10)}`)
    return true
  }
  const step = async (n: number) => {
    waiting.add(n)
    // The ID makes a repeated `add` harmless.
    const options = { jobId: `job-${n}`, delay: n % 10 === 0 ? 1_000 : 0 }
    await traffic.retried('BullMQ add', () => queue.add('job', { n }, options))
    assertWaiting(waitingJobsMax)
  }
  return {
    tasks: [{ name: 'BullMQ job', perSecond: 10, step }],
    async finish() {
      await eventually('all jobs have run', callMsMax, () => assertWaiting(0))
      await worker.close()
      await queue.close()
    },
  }
}
