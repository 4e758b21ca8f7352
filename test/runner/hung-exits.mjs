/**
 * Node.js can deadlock after its `exit` event (nodejs/node#54918). Such a test process is killed here, instead of holding
 * up the run until its timeout. A leaked timer or socket prevents that event, so it still ends in a timeout.
 */
import { subscribe } from 'node:diagnostics_channel'
import { resolve } from 'node:path'

const checkIntervalMs = 15_000

/** Kills each process that `isExiting(batch)` in two successive checks. Returns the set to which their batches are added. */
export function killHungExits(isExiting) {
  const children = new Set()
  subscribe('child_process', ({ process: child }) => {
    children.add(child)
    child.once('exit', () => children.delete(child))
  })
  const batchOf = child => resolve(child.spawnargs.at(-1))
  const killed = new Set()
  let exiting = []
  setInterval(() => {
    for (const child of exiting) if (child.kill('SIGKILL')) killed.add(batchOf(child))
    exiting = [...children].filter(child => isExiting(batchOf(child)))
  }, checkIntervalMs).unref()
  return killed
}
