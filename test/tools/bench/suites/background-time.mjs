/**
 * Preloaded into the nodes of the expiry suite. It publishes the CPU time that the main thread has spent in background steps
 * (src/cluster/shard/upkeep/background.ts), in a file that the suite can read without calling the node.
 */
import { openSync, readSync, writeSync } from 'node:fs'
import { join } from 'node:path'
import { pathToFileURL } from 'node:url'
import { isMainThread } from 'node:worker_threads'

if (isMainThread && process.argv.includes('serve')) {
  const { BackgroundBudget } = await import(
    new URL('cluster/shard/upkeep/background.js', pathToFileURL(process.argv[1])).href
  )
  const schedule = openSync(`/proc/self/task/${process.pid}/schedstat`, 'r')
  const output = openSync(join(process.env.BACKGROUND_DIRECTORY, String(process.pid)), 'w')
  const text = Buffer.alloc(64)
  const totalMs = new Float64Array(1)
  const cpuMs = () => {
    // This system call makes the kernel update the thread's time, which it otherwise does only on a timer tick.
    process.cpuUsage()
    return Number.parseInt(text.toString('latin1', 0, readSync(schedule, text, 0, text.length, 0)), 10) / 1e6
  }
  const publish = () => writeSync(output, totalMs, 0, totalMs.byteLength, 0)
  const { spend } = BackgroundBudget.prototype
  BackgroundBudget.prototype.spend = function (work) {
    const beforeMs = cpuMs()
    const elapsedMs = spend.call(this, work)
    totalMs[0] += cpuMs() - beforeMs
    publish()
    return elapsedMs
  }
  publish()
}
