/**
 * Preloaded into the nodes of the endurance run, which need `--expose-gc`. For each connection to the Unix socket
 * `DATA_DIR.probe`, it collects garbage and responds with the main thread's memory and timers as JSON.
 */
import { rmSync } from 'node:fs'
import { createServer } from 'node:net'
import { getHeapCodeStatistics } from 'node:v8'
import { isMainThread } from 'node:worker_threads'

const pruneEvery = 1_000

/**
 * Returns a function that counts the pending timers of the global `setTimeout` and `setInterval`, which the node's clock
 * uses. They are unreferenced, so `getActiveResourcesInfo` omits them. Async hooks would slow down every promise, and a
 * search of the heap pauses the node long enough for an election.
 */
function trackTimers() {
  let timers = []
  let created = 0
  const prune = () => {
    timers = timers.filter(timer => !timer._destroyed)
    return timers.length
  }
  const apply = (create, self, args) => {
    if (++created % pruneEvery === 0) prune()
    const timer = Reflect.apply(create, self, args)
    timers.push(timer)
    return timer
  }
  for (const name of ['setTimeout', 'setInterval']) globalThis[name] = new Proxy(globalThis[name], { apply })
  return prune
}

if (isMainThread && process.argv.includes('serve')) {
  const countTimers = trackTimers()
  const path = `${process.argv[process.argv.indexOf('--data-dir') + 1]}.probe`
  rmSync(path, { force: true })
  createServer(socket => {
    // Counting comes first, because it releases the timers that have ended.
    const timers = countTimers()
    globalThis.gc()
    const { heapUsed, arrayBuffers } = process.memoryUsage()
    const code = getHeapCodeStatistics()
    const codeBytes = code.code_and_metadata_size + code.bytecode_and_metadata_size
    socket.on('error', () => {}).end(JSON.stringify({ timers, heapUsed, codeBytes, arrayBuffers }))
  })
    .listen(path)
    .unref()
}
