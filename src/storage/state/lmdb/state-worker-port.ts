import type { Worker } from 'node:worker_threads'
import { RoundhouseError } from '../../../base/errors.ts'
import { type Deferred, deferred } from '../../../base/lib/deferred.ts'
import { awaitExit, startThread } from '../../../base/lib/thread.ts'
import type { Part } from '../../../base/transfer/parts.ts'
import type { CheckpointMeta } from '../../../cluster/shard/ports.ts'
import type { Image } from '../../../core/keyspace/rows/image.ts'
import type { PartitionRows } from '../../images/image-partitions.ts'
import type { SourceFiles } from '../../records/record-reuse.ts'
import type { SectionRequest } from '../snapshots/retained-rows.ts'
import type { RepackJob } from '../upkeep/state-repack.ts'
import { newShareCell, storeShare } from './throttle.ts'

/** A request from the main thread to a state worker (state-worker.ts). */
export type WorkerRequest =
  /** Rows are not in shared memory: V8 copies to and from it slowly, and lmdb-js cannot write from it. */
  | { kind: 'commit'; replica: number; meta: CheckpointMeta; rows: readonly Uint8Array[] }
  | { kind: 'drop'; replica: number; broken: boolean }
  /** A null replica sweeps all replicas. */
  | { kind: 'sweep'; replica: number | null }
  | { kind: 'snapshot'; replica: number; directory: string; partBytes: number }
  /** The methods of `RetainedRows`. `retain` returns the checkpoint's record. */
  | { kind: 'retain'; replica: number; id: number }
  | { kind: 'section'; replica: number; id: number; request: SectionRequest }
  | { kind: 'abandon'; replica: number }
  | { kind: 'release'; id: number }
  /** Hard-links record files into a snapshot's directory. */
  | { kind: 'link'; directory: string; files: readonly StagedFile[] }
  /** Returns the CRC of a file's first `bytes` bytes. */
  | { kind: 'sum'; path: string; bytes: number }
  /** Returns the result of `reuseRecords`. All paths are absolute. */
  | { kind: 'reuse'; path: string; bytesMax: number; sources: readonly SourceFiles[] }
  /** Returns the names of the parts that do not match the manifest. */
  | { kind: 'verify'; files: readonly (StagedFile & Part)[] }
  | {
      kind: 'install'
      replica: number
      edition: number
      meta: CheckpointMeta
      files: readonly StagedFile[]
      /** The node's data directory. `records` is the path of this edition's record logs within it. */
      dataDir: string
      records: string
    }
  /** Like `install`, for an image and the replica's own packed `rows`. */
  | {
      kind: 'load'
      replica: number
      edition: number
      meta: CheckpointMeta
      image: Image
      revision: number
      rows: readonly Uint8Array[]
      dataDir: string
    }
  | { kind: 'checkRecords'; image: Image; partitions: PartitionRows; dataDir: string }
  /** The methods of `StateSpace` and `StateRepacker`. */
  | { kind: 'measure' }
  | { kind: 'advance' }
  | { kind: 'punch'; fromPage: number }
  | { kind: 'findSparse' }
  | ({ kind: 'repack' } & RepackJob)
  | { kind: 'close' }

export interface StagedFile {
  readonly name: string
  readonly path: string
}

export type WorkerReply =
  | { readonly id: number; readonly result: unknown }
  | {
      readonly id: number
      readonly failure: {
        readonly text: string
        readonly corrupt: { readonly where: string; readonly what: string } | null
        /** True if the disk was full. The request had no effect and may be retried. */
        readonly noSpace: boolean
        readonly fatal: boolean
      }
    }

// The first buffer transfer makes V8 discard all compiled code that reads bytes. Trigger that at load time. Otherwise
// the first checkpoint would trigger it under load.
const first = new ArrayBuffer(1)
structuredClone(first, { transfer: [first] })

/**
 * A worker thread that starts with the first request. It keeps the process alive only while a request is pending. If
 * the worker dies, its requests are lost, which is as fatal as a failed write.
 */
export class StateWorker {
  private readonly environment: Environment
  /** A bulk worker throttles itself (throttle.ts) until the store closes. */
  private readonly isBulk: boolean
  private readonly shareCell = newShareCell()
  private readonly onFatal: (reason: string) => Error
  private worker: Worker | null = null
  private closed = false
  private mayThrottle = true
  private nextId = 0
  private readonly waiting = new Map<number, Deferred<unknown>>()

  /** `onFatal` marks the state as failed and returns the error for all pending and later requests. */
  constructor(environment: Environment, isBulk: boolean, onFatal: (reason: string) => Error) {
    this.environment = environment
    this.isBulk = isBulk
    this.onFatal = onFatal
  }

  request<T>(request: WorkerRequest, transfer: readonly ArrayBuffer[] = []): Promise<T> {
    this.worker ??= this.start()
    const id = this.nextId++
    const response = deferred<unknown>()
    this.waiting.set(id, response)
    this.worker.ref()
    this.worker.postMessage({ id, request }, [...transfer])
    return response.promise as Promise<T>
  }

  /** Turns off throttling for good. */
  stopThrottling(): void {
    this.setShare(1)
    this.mayThrottle = false
  }

  setShare(share: number): void {
    if (this.mayThrottle) storeShare(this.shareCell, share)
  }

  async close(): Promise<void> {
    this.stopThrottling()
    if (this.worker === null) return
    const worker = this.worker
    const closing = this.request({ kind: 'close' })
    this.closed = true
    await closing
    // The thread has closed its environment before it replied.
    await awaitExit(worker)
  }

  private start(): Worker {
    const { environment, isBulk, shareCell } = this
    const workerData: WorkerData = { ...environment, isBulk, shareCell }
    const worker = startThread(new URL('./state-worker', import.meta.url), { workerData })
    worker.unref()
    worker.on('message', (reply: WorkerReply) => this.settle(reply))
    worker.on('error', error => this.died(error.message))
    worker.on('exit', code => this.died(`its worker thread exited with ${code}`))
    return worker
  }

  private settle(reply: WorkerReply): void {
    const response = this.waiting.get(reply.id)!
    this.waiting.delete(reply.id)
    if (this.waiting.size === 0) this.worker?.unref()
    if (!('failure' in reply)) response.resolve(reply.result)
    else if (reply.failure.fatal) response.reject(this.onFatal(reply.failure.text))
    else if (reply.failure.noSpace)
      response.reject(new RoundhouseError('NO_SPACE', { what: 'state', why: reply.failure.text }))
    else if (reply.failure.corrupt !== null)
      response.reject(new RoundhouseError('CORRUPT', reply.failure.corrupt))
    else response.reject(new RoundhouseError('STORAGE_FAILED', { what: 'snapshot', why: reply.failure.text }))
  }

  private died(reason: string): void {
    if (this.closed && this.waiting.size === 0) return
    const error = this.onFatal(reason)
    for (const response of this.waiting.values()) response.reject(error)
    this.waiting.clear()
  }
}

/** What a thread needs to open the LMDB environment. */
export interface Environment {
  readonly path: string
  readonly replicasMax: number
  /** The main thread chooses it. A worker's probe would take addresses that other threads need at that moment. */
  readonly mapBytes: number
  /** Disables syncing. */
  readonly isTemporary: boolean
}

export interface WorkerData extends Environment {
  readonly isBulk: boolean
  readonly shareCell: Int32Array
}
