/**
 * Gives file operations and worker threads a latency in simulated time. The files and LMDB are real, so their encoding and
 * reads are measured. The journal's syncs are only counted.
 */
import fs from 'node:fs'
import threads from 'node:worker_threads'
import { after, hold, random } from './world.ts'

const syncMs = { min: 0.5, spread: 0.5 }
const callMs = 0.1
const workerMs = 5

export const diskCounters = { syncs: 0, workerRequests: 0 }

type Done = (error: Error | null, result?: unknown) => void

/** Turns a synchronous call into one whose last argument is a callback. */
const delayed =
  (call: (...args: never[]) => unknown) =>
  (...args: unknown[]) => {
    const done = args.pop() as Done
    try {
      const result = call(...(args as never[]))
      after(callMs, () => done(null, result))
    } catch (error) {
      after(callMs, () => done(error as Error))
    }
  }

function sync(_descriptor: number, done: Done): void {
  diskCounters.syncs++
  after(syncMs.min + syncMs.spread * random.next(), () => done(null))
}

/** The worker must reply to each message once. */
class Worker extends threads.Worker {
  private readonly releases: (() => void)[] = []
  private readonly replies: unknown[] = []

  override postMessage(...args: Parameters<threads.Worker['postMessage']>): void {
    diskCounters.workerRequests++
    this.releases.push(hold())
    // Scheduled now, because the threads of the three nodes finish in any order.
    after(workerMs, () => super.emit('message', this.replies.shift()))
    this.ref()
    super.postMessage(...args)
  }

  override emit(name: string, ...args: unknown[]): boolean {
    if (name !== 'message') return super.emit(name, ...args)
    this.replies.push(args[0])
    this.releases.shift()?.()
    return true
  }

  override unref(): void {}
}

/** Call it before the nodes' code is loaded. */
export function simulateDisk(): void {
  const countSync = () => void diskCounters.syncs++
  Object.assign(fs, {
    fdatasync: sync,
    fsync: sync,
    fdatasyncSync: countSync,
    fsyncSync: countSync,
    open: delayed(fs.openSync),
    close: delayed(fs.closeSync),
    writev: delayed(fs.writevSync),
    rm: delayed(fs.rmSync),
  })
  Object.assign(fs.promises, { rm: async (...args: Parameters<typeof fs.rmSync>) => fs.rmSync(...args) })
  Object.assign(threads, { Worker })
}
