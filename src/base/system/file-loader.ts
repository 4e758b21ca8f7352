/**
 * Loads parts of files into the page cache, for a main thread that must not wait for the disk. One worker thread
 * (file-loader-worker.ts) keeps many reads in flight. libuv's pool is not used, because the journal's syncs would wait behind them.
 */
import { join } from 'node:path'
import type { Worker } from 'node:worker_threads'
import { Fifo } from '../lib/fifo.ts'
import { startThread } from '../lib/thread.ts'
import type { LoadFile } from './page-cache.ts'
import { type Extent, uncachedPart } from './page-cache.ts'

export interface FileExtent extends Extent {
  readonly path: string
}

/** The cells that the two threads share. */
export const loaderCells = {
  /** The number of extents that the worker has finished, in order. It wraps around. */
  finished: 0,
  /** 1 while the main thread has an unread message. That one also covers the extents that finish meanwhile. */
  isNotified: 1,
} as const

interface Load {
  extentsLeft: number
  readonly done: () => void
}

export class FileLoader {
  private readonly cells = new Int32Array(new SharedArrayBuffer(8))
  private readonly loads = new Fifo<Load>()
  private unsent: FileExtent[] = []
  private finished = 0
  /** It starts with the first load. */
  private worker: Worker | null = null
  /** False after `close`, or if the worker has died. Readers then wait for the disk themselves. */
  isAvailable = true
  onFailure: (error: Error) => void = () => {}
  readonly counters = { extents: 0, bytes: 0 }

  /** Calls `done` later, in the order of the calls, also if an extent cannot be read. There must be at least one. */
  load(extents: readonly FileExtent[], done: () => void): void {
    if (!this.isAvailable) {
      setImmediate(done)
      return
    }
    if (this.unsent.length === 0) queueMicrotask(() => this.send())
    for (const extent of extents) {
      this.unsent.push(extent)
      this.counters.bytes += extent.length
    }
    this.counters.extents += extents.length
    this.loads.push({ extentsLeft: extents.length, done })
  }

  /** Returns a function that loads the missing parts of files under `root`. */
  filesIn(root: string): LoadFile {
    return (name, extent, done) => {
      const path = join(root, name)
      const uncached = this.isAvailable ? uncachedPart(path, extent) : null
      if (uncached !== null) this.load([{ path, ...uncached }], done)
      return uncached !== null
    }
  }

  private send(): void {
    const extents = this.unsent
    this.unsent = []
    if (!this.isAvailable) return
    try {
      this.worker ??= this.start()
      this.worker.ref()
      this.worker.postMessage(extents)
    } catch (error) {
      this.fail(error as Error)
    }
  }

  private start(): Worker {
    const worker = startThread(new URL('./file-loader-worker', import.meta.url), { workerData: this.cells })
    worker.on('message', () => this.collect())
    worker.on('error', error => this.fail(error))
    return worker
  }

  private collect(): void {
    // In this order, an extent that finishes in between causes another message.
    Atomics.store(this.cells, loaderCells.isNotified, 0)
    const finished = Atomics.load(this.cells, loaderCells.finished)
    let count = (finished - this.finished) | 0
    this.finished = finished
    for (let load = this.loads.first; load !== undefined && count > 0; load = this.loads.first) {
      const taken = Math.min(count, load.extentsLeft)
      count -= taken
      load.extentsLeft -= taken
      if (load.extentsLeft === 0) this.loads.shift()!.done()
    }
    if (this.loads.length === 0) this.worker?.unref()
  }

  private fail(error: Error): void {
    this.onFailure(error)
    this.abandon()
  }

  private abandon(): void {
    this.isAvailable = false
    while (this.loads.length > 0) this.loads.shift()!.done()
  }

  /** Ends the loads in flight. */
  async close(): Promise<void> {
    this.abandon()
    await this.worker?.terminate()
  }
}
