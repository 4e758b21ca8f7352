/**
 * Takes file operations off libuv's threads, which finish in any order, and gives them a latency in simulated time. The files
 * and LMDB are real. Syncs are only counted.
 */
import fs from 'node:fs'
import { after, random } from './world.ts'

const syncMs = { min: 0.5, spread: 0.5 }
const callMs = 0.1
const volumeBytes = 2 ** 37

const withCallback = ['open', 'close', 'read', 'write', 'writev', 'rm'] as const
const withPromise = [
  'appendFile',
  'mkdir',
  'mkdtemp',
  'readdir',
  'readFile',
  'realpath',
  'rename',
  'rm',
  'stat',
  'symlink',
  'writeFile',
] as const

export const diskCounters = { syncs: 0 }

type Done = (error: Error | null, result?: unknown, buffer?: unknown) => void
type Call = (...args: unknown[]) => unknown

/** Turns a synchronous call into one whose last argument is a callback. */
const delayed =
  (call: Call) =>
  (...args: unknown[]) => {
    const done = args.pop() as Done
    try {
      const result = call(...args)
      after(callMs, () => done(null, result, args[1]))
    } catch (error) {
      after(callMs, () => done(error as Error))
    }
  }

function sync(_descriptor: number, done: Done): void {
  diskCounters.syncs++
  after(syncMs.min + syncMs.spread * random.next(), () => done(null))
}

/** Call it before the nodes' code is loaded. */
export function simulateDisk(): void {
  for (const name of withCallback) {
    // Its symbols tell `util.promisify` the names of the results.
    const properties = Object.getOwnPropertyDescriptors(fs[name])
    Object.assign(fs, { [name]: Object.defineProperties(delayed(fs[`${name}Sync`] as Call), properties) })
  }
  // These take no time, because `import` uses them too, and the number of files that it loads depends on the bundler.
  for (const name of withPromise)
    Object.assign(fs.promises, { [name]: async (...args: unknown[]) => (fs[`${name}Sync`] as Call)(...args) })
  const countSync = () => void diskCounters.syncs++
  const { statfsSync } = fs
  Object.assign(fs, {
    fdatasync: sync,
    fsync: sync,
    fdatasyncSync: countSync,
    fsyncSync: countSync,
    statfsSync(path: string) {
      const stats = statfsSync(path)
      const blocks = volumeBytes / stats.bsize
      return Object.assign(stats, { blocks, bfree: blocks / 2, bavail: blocks / 2 })
    },
  })
}
