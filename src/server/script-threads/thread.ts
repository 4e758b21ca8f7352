/** The main thread's handle on one script thread. The thread starts with the first run, and exits when it has been idle. */
import type { Worker } from 'node:worker_threads'
import type { Clock } from '../../base/lib/clock.ts'
import { startThread } from '../../base/lib/thread.ts'
import { threadCursors } from '../../core/commands/shared/numeric-cursors.ts'
import { buffersOf } from '../../storage/state/memtable-image.ts'
import {
  type RunOutcome,
  type ThreadData,
  type ThreadReply,
  type ThreadRequest,
  transferable,
} from './messages.ts'

export const threadLimits = {
  idleMs: 30_000,
  /**
   * A run that ignores the stop flag for this long is stuck, so its thread is terminated. That is a last resort, because
   * native modules need not survive it.
   */
  stopMs: 20_000,
  youngGenerationMebibytes: 16,
  /** Only a backstop for the supervisor's limit, because V8 may abort the process when a thread reaches it. */
  oldGenerationSpareMebibytes: 1024,
} as const

interface Running {
  readonly onStart: () => void
  readonly resolve: (outcome: RunOutcome) => void
}

export class ScriptThread {
  private readonly data: ThreadData
  private readonly clock: Clock
  /** Null once it has been told to exit. */
  private worker: Worker | null = null
  private running: Running | null = null
  private lastRun: Promise<unknown> = Promise.resolve()
  /** Resolves when all workers so far have exited. */
  private exited: Promise<unknown> = Promise.resolve()
  private cancelTimer = () => {}

  constructor(data: Omit<ThreadData, 'stopFlag'>, clock: Clock) {
    this.data = { ...data, stopFlag: new Int32Array(new SharedArrayBuffer(4)) }
    this.clock = clock
  }

  get isAlive(): boolean {
    return this.worker !== null
  }

  /** Lets the thread start while the view of its run is being copied. */
  prepare(): void {
    if (this.worker !== null) return
    this.worker = this.start()
    // The run may be canceled before it is sent.
    this.retireWhenIdle()
  }

  /** Never rejects. When it resolves, the thread no longer reads the view, and it can take the next run. */
  run(request: ThreadRequest, onStart: () => void): Promise<RunOutcome> {
    this.cancelTimer()
    Atomics.store(this.data.stopFlag, 0, 0)
    const run = new Promise<RunOutcome>(resolve => {
      this.running = { onStart, resolve }
      this.worker ??= this.start()
      const buffers = request.view.memtables.flatMap(buffersOf)
      this.worker.postMessage(request, [...buffers, ...transferable(request.job.operations)])
    })
      .catch((error: Error): RunOutcome => ({ kind: 'fault', why: error.message }))
      .finally(() => this.ended())
    this.lastRun = run
    return run
  }

  /** Makes the current run end soon, if there is one. */
  stop(): void {
    if (this.running === null || Atomics.exchange(this.data.stopFlag, 0, 1) === 1) return
    this.cancelTimer = this.clock.after(threadLimits.stopMs, () => void this.terminate())
  }

  async close(): Promise<void> {
    this.stop()
    await this.lastRun
    this.retire()
    await this.exited
  }

  /** No run may be in progress. */
  private retire(): void {
    this.cancelTimer()
    this.worker?.postMessage(null)
    this.worker = null
  }

  private async terminate(): Promise<void> {
    const { worker, running } = this
    this.worker = null
    await worker?.terminate()
    running?.resolve({ kind: 'fault', why: 'the thread was terminated' })
  }

  private ended(): void {
    this.running = null
    Atomics.store(this.data.usages, this.data.position, 0)
    this.retireWhenIdle()
  }

  private retireWhenIdle(): void {
    this.cancelTimer()
    this.cancelTimer = this.clock.after(threadLimits.idleMs, () => this.retire())
  }

  private start(): Worker {
    const { youngGenerationMebibytes, oldGenerationSpareMebibytes } = threadLimits
    const resourceLimits = {
      maxYoungGenerationSizeMb: youngGenerationMebibytes,
      maxOldGenerationSizeMb: Math.ceil(this.data.memoryBytesMax / 2 ** 20) + oldGenerationSpareMebibytes,
    }
    const entry = new URL('./script-worker', import.meta.url)
    const worker = startThread(entry, { workerData: this.data, resourceLimits })
    let why = 'the thread exited'
    worker.on('message', (reply: ThreadReply) => {
      if (this.worker === worker) this.received(reply)
    })
    worker.on('error', error => {
      why = error.stack ?? error.message
    })
    worker.on('exit', () => {
      if (this.worker !== worker) return
      this.worker = null
      this.running?.resolve({ kind: 'fault', why })
    })
    const exit = new Promise(resolve => worker.once('exit', resolve))
    this.exited = this.exited.then(() => exit)
    return worker
  }

  private received(reply: ThreadReply): void {
    const { onStart, resolve } = this.running!
    if (reply.kind === 'started') {
      onStart()
      return
    }
    threadCursors.remember(reply.positions)
    // After a fault, nothing is known about the thread's state.
    if (reply.isLarge || reply.outcome.kind === 'fault') this.retire()
    resolve(reply.outcome)
  }
}
