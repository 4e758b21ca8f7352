/** A small shop that runs as the user `app` of docs/operations/production.md, and uses what a real service does. */
import assert from 'node:assert/strict'
import { setTimeout as pause } from 'node:timers/promises'
import { Queue, Worker } from 'bullmq'
import { Redis } from 'ioredis'
import type { Client } from '../../src/client/entry.ts'
import { eventually } from '../support/cluster-harness.ts'

/** The variables that the page's program defines. */
export interface Connections {
  readonly client: Client
  readonly redisOptions: { readonly name: string; readonly db: number }
}

export interface Application {
  /** Resolves once every part has done more work. Rejects if one has failed. */
  progressed(): Promise<void>
  /** Stops, and checks that nothing was lost or done twice. */
  finish(): Promise<void>
  destroy(): Promise<void>
}

const paceMs = 100
const patienceMs = 60_000
const stepsPerProgress = 5
const ignore = () => {}

/** Database 2 must be a cache. */
export async function startApplication({ client: direct, redisOptions }: Connections): Promise<Application> {
  const client = direct.with({ timeout: patienceMs })
  const connection = { ...redisOptions, maxRetriesPerRequest: null }
  const counts = { orders: 0, reports: 0, pages: 0, jobs: 0, messages: 0 }
  const [shipped, watched, mailed] = [new Set<string>(), [] as string[], new Set<string>()]
  const failures: unknown[] = []
  let isStopping = false
  const start = (work: () => Promise<void>) => work().catch(error => void failures.push(error))
  const repeat = (step: () => Promise<void>) =>
    start(async () => {
      for (; !isStopping; await pause(paceMs)) await step()
    })

  await client.streams.create('app-orders', { partitions: 2 })
  const consumer = client.consume('app-orders', { group: 'shipping', follow: true })
  const watcher = client.watch({ key: 'app:last-order' })
  const news = client.subscribe('app:news')
  await Promise.all([watcher.ready(), news.ready()])
  const cache = new Redis({ ...connection, name: 'db2', db: 2 }).on('error', ignore)
  const queue = new Queue('mail', { connection }).on('error', ignore)
  const worker = new Worker('mail', async job => void mailed.add(job.id!), {
    connection,
    lockDuration: 5_000,
    stalledInterval: 2_000,
  }).on('error', ignore)

  const order = async () => {
    const id = `${counts.orders}`
    await client.atomic([
      ['SET', `app:order:${id}`, 'paid'],
      ['SET', 'app:last-order', id],
      { stream: 'app-orders', records: [id] },
    ])
    counts.orders++
  }
  /** Without the lock, two of these would write the same number. */
  const report = async () => {
    const lock = await client.lock('app:report', { ttl: '30s' })
    const number = Number(await client.get('app:reports')) + 1
    await pause(2 * paceMs)
    await client.atomic([lock.guard, ['SET', 'app:reports', number]])
    counts.reports++
    await lock.release()
  }
  /** A Redis call can fail with its node, so the callers repeat it. */
  const retried = (description: string, call: () => Promise<unknown>) =>
    eventually(description, patienceMs, async () => [await call()])
  const page = async () => {
    await retried('a page is cached', () => cache.set('page', counts.pages, 'EX', 600))
    assert.deepEqual(await retried('a page is read', () => cache.get('page')), [`${counts.pages++}`])
  }
  const mail = async () => {
    await retried('a job is added', () => queue.add('welcome', {}, { jobId: `job${counts.jobs}` }))
    counts.jobs++
  }
  const announce = async () => void (await client.publish('app:news', 'sale').catch(ignore))

  const writers = [order, report, report, page, mail, announce].map(repeat)
  const readers = [
    start(async () => {
      for await (const { value } of consumer) shipped.add(`${value}`)
    }),
    start(async () => {
      for await (const { value } of watcher) watched.push(`${value}`)
    }),
    start(async () => {
      for await (const _ of news) counts.messages++
    }),
  ]
  const until = async (description: string, isTrue: () => boolean) => {
    await eventually(description, patienceMs, () => failures.length > 0 || isTrue())
    assert.deepEqual(failures, [])
  }
  const progress = () => ({ ...counts, shipped: shipped.size, watched: watched.length, mailed: mailed.size })

  return {
    async progressed() {
      for (const [name, before] of Object.entries(progress()))
        await until(`more ${name}`, () => Reflect.get(progress(), name) >= before + stepsPerProgress)
    },
    async finish() {
      isStopping = true
      await Promise.all(writers)
      const ids = Array.from({ length: counts.orders }, (_, id) => `${id}`)
      await until('every order is shipped', () => shipped.size >= ids.length && watched.length >= ids.length)
      await until('every job has run', () => mailed.size >= counts.jobs)
      assert.deepEqual([shipped, watched], [new Set(ids), ids])
      assert.deepEqual(new Set(await client.mget(...ids.map(id => `app:order:${id}`))), new Set(['paid']))
      assert.equal(await client.get('app:reports'), `${counts.reports}`)
      await Promise.all([consumer.close(), watcher.close(), news.close(), ...readers])
      assert.deepEqual(failures, [])
    },
    async destroy() {
      isStopping = true
      await direct.destroy()
      cache.disconnect()
      await Promise.all([worker.close(true), queue.close()])
    },
  }
}
