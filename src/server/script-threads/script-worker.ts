/** The program of a script thread. It runs one job at a time on a read view, and changes nothing itself. */
import { setFlagsFromString } from 'node:v8'
import { runInNewContext } from 'node:vm'
import { parentPort, workerData } from 'node:worker_threads'
import { isError } from '../../base/errors.ts'
import { runLongJob } from '../../core/commands/effects/long-job.ts'
import { threadCursors } from '../../core/commands/shared/numeric-cursors.ts'
import { commands } from '../../core/commands/table.ts'
import { ViewReader } from '../../storage/state/lmdb/read-view.ts'
import {
  type RunOutcome,
  type ThreadData,
  type ThreadReply,
  type ThreadRequest,
  transferable,
  unpackJob,
} from './messages.ts'
import { heapBytes, Stopped, ThreadSupervisor } from './supervisor.ts'

/** A thread that has used more than this share of the memory for runs is not used again. */
const largeShare = 1 / 4
/** An idle thread never collects, so it may keep only this share as garbage. */
const garbageShare = 1 / 16

const port = parentPort!
const data = workerData as ThreadData
const views = new ViewReader(data.environment, data.position)
setFlagsFromString('--expose-gc')
const controls = {
  collectGarbage: runInNewContext('gc') as () => void,
  onInterval: () => views.refresh(),
}
const restingBytes = heapBytes()

function run({ view, job }: ThreadRequest, supervisor: ThreadSupervisor): RunOutcome {
  try {
    const rows = views.open(view)
    port.postMessage({ kind: 'started' } satisfies ThreadReply)
    return { kind: 'done', effects: runLongJob(rows, commands, unpackJob(job), supervisor) }
  } catch (error) {
    if (error instanceof Stopped) return { kind: error.reason }
    if (isError(error, 'CORRUPT')) return { kind: 'corrupt', facts: error.facts }
    return { kind: 'fault', why: (error instanceof Error && error.stack) || String(error) }
  } finally {
    views.close()
  }
}

// Null asks the thread to exit.
port.on('message', (request: ThreadRequest | null) => {
  if (request === null) return port.close()
  const supervisor = new ThreadSupervisor(data, controls, restingBytes, request.limitsMemory)
  threadCursors.remember(request.positions)
  const outcome = run(request, supervisor)
  const isLarge = supervisor.peakBytes > largeShare * data.memoryBytesMax
  const buffers = outcome.kind === 'done' ? transferable(outcome.effects.changes, outcome.effects.result) : []
  port.postMessage(
    { kind: 'ended', outcome, isLarge, positions: threadCursors.recent() } satisfies ThreadReply,
    buffers,
  )
  if (!isLarge && heapBytes() - restingBytes > garbageShare * data.memoryBytesMax) controls.collectGarbage()
})
