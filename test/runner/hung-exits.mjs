/**
 * Ends the waits for a test process that would hold up a run.
 *
 * - Node.js can deadlock after its `exit` event (src/base/system/exit-limit.ts). By then the process has reported all its results and
 *   its exit status, so it is killed, and that status counts.
 * - A leaked timer or socket prevents that event. That fails after the timeout, which Node.js 24 applies only to single tests.
 * - A child that the process has left behind holds its output open. That fails too.
 */
import { subscribe } from 'node:diagnostics_channel'
import { resolve } from 'node:path'

const checkIntervalMs = 15_000

/**
 * Acts on a process that has reported its exit status, or that has exited, in two successive checks, and on one that has finished no
 * file for `timeoutMs`. `timesOf(batch)` lists the finished files. Returns the sets to which the batches of processes `killed` after
 * passing and of those that have `leaked` a child are added.
 */
export function watchExits(timesOf, timeoutMs) {
  /** For each process, the number of its finished files, and since when it has had that number. */
  const children = new Map()
  subscribe('child_process', ({ process: child }) => {
    children.set(child, { count: 0, sinceMs: performance.now() })
    child.once('close', () => children.delete(child))
  })
  const batchOf = child => resolve(child.spawnargs.at(-1))
  const exitCodeOf = batch => timesOf(batch).at(-1)?.exitCode
  const hasExited = child => child.exitCode !== null || child.signalCode !== null
  const [killed, leaked] = [new Set(), new Set()]
  let [exiting, exited] = [[], []]
  setInterval(() => {
    for (const child of exiting)
      if (child.kill('SIGKILL') && exitCodeOf(batchOf(child)) === 0) killed.add(batchOf(child))
    for (const child of exited.filter(each => children.has(each))) {
      leaked.add(batchOf(child))
      child.stdout?.destroy()
      child.stderr?.destroy()
    }
    for (const [child, { count, sinceMs }] of children) {
      const { length } = timesOf(batchOf(child))
      if (length > count) children.set(child, { count: length, sinceMs: performance.now() })
      else if (performance.now() - sinceMs > timeoutMs) child.kill('SIGKILL')
    }
    const all = [...children.keys()]
    exiting = all.filter(child => !hasExited(child) && exitCodeOf(batchOf(child)) !== undefined)
    exited = all.filter(hasExited)
  }, checkIntervalMs).unref()
  return { killed, leaked }
}
