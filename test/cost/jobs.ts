/** BullMQ's calls for one job. The real library makes them once, and the clients repeat them with other job IDs. */

import type { Socket } from '../support/simulation/network.ts'
import { type Client, respConnection, responseTo, respRequest } from './clients.ts'
import { portOf } from './cluster.ts'

const queues = 12
const idOf = (number: number) => `job-${String(number).padStart(8, '0')}`

export async function jobClients(): Promise<Client[]> {
  const clients: Client[] = []
  for (let i = 0; i < queues; i++) {
    const port = portOf(i)
    const calls = await recordJob(`queue${i}`, port)
    const connection = respConnection(port)
    await responseTo(connection, respRequest([['SELECT', '1']]))
    let repeats = 0
    const next = () => {
      repeats++
      const text = calls.replace(/job-(\d{8})/g, (_, number: string) => idOf(Number(number) + repeats))
      return { bytes: Buffer.from(text, 'latin1'), responses: 2 }
    }
    clients.push({ connection, next })
  }
  return clients
}

/** Returns the two calls that add a job, and complete the one before it while taking the new one. */
async function recordJob(name: string, port: number): Promise<string> {
  // They must be loaded after the network and the timers have been replaced.
  const [{ Queue, Worker }, { Redis }] = await Promise.all([import('bullmq'), import('ioredis')])
  const connection = new Redis({ host: '127.0.0.1', port, db: 1, protocol: 2, maxRetriesPerRequest: null })
  const queue = new Queue(name, { connection, defaultJobOptions: { removeOnComplete: true } })
  const worker = new Worker(name, null, { connection, lockDuration: 3_600_000 })
  const add = (number: number) => queue.add('mail', { to: 'ada@example.com' }, { jobId: idOf(number) })
  await add(0)
  const first = await worker.getNextJob('token')
  await add(1)
  await first!.moveToCompleted('sent', 'token', true)
  let calls = ''
  const socket = connection.stream as unknown as Socket
  socket.tap = bytes => {
    calls += bytes.toString('latin1')
  }
  await add(2)
  await Object.assign(first!, { id: idOf(1) }).moveToCompleted('sent', 'token', true)
  socket.tap = null
  return calls
}
