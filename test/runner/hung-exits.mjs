/**
 * Ends the two waits that would hold up a run after a test process has finished.
 *
 * - Node.js can deadlock after its `exit` event (src/base/system/exit-limit.ts). By then the process has reported all its results and
 *   its exit status, so it is killed, and that status counts. A leaked timer or socket prevents that event, and ends in a timeout.
 * - A child that the process has left behind holds its output open. That fails. The timeout of Node.js 24 does not cover it.
 */
import { subscribe } from 'node:diagnostics_channel'
import { resolve } from 'node:path'

const checkIntervalMs = 15_000

/**
 * Acts on a process that has an `exitCodeOf(batch)`, or that has exited, in two successive checks. Returns the sets to which the batches
 * of processes `killed` after passing and of those that have `leaked` a child are added.
 */
export function watchExits(exitCodeOf) {
  const children = new Set()
  subscribe('child_process', ({ process: child }) => {
    children.add(child)
    child.once('close', () => children.delete(child))
  })
  const batchOf = child => resolve(child.spawnargs.at(-1))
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
    exiting = [...children].filter(child => !hasExited(child) && exitCodeOf(batchOf(child)) !== undefined)
    exited = [...children].filter(hasExited)
  }, checkIntervalMs).unref()
  return { killed, leaked }
}
