/**
 * Runs the functions of node:fs without blocking the caller.
 *
 * The four threads of libuv also sync a node's journal, so backup storage that is slow or hangs would stall its writes. A node
 * therefore gives that storage threads of its own.
 */
import fs from 'node:fs'
import { Worker } from 'node:worker_threads'
import { type Deferred, deferred } from '../../base/lib/deferred.ts'
import { libc } from '../../base/system/libc.ts'

type CallName =
  | 'close'
  | 'fstat'
  | 'fsync'
  | 'link'
  | 'mkdir'
  | 'open'
  | 'readdir'
  | 'rename'
  | 'rmdir'
  | 'stat'
  | 'statfs'
  | 'unlink'
  | 'write'

export interface FileCalls {
  /** Results arrive as plain data, without methods. */
  call<Result = void>(name: CallName, ...args: unknown[]): Promise<Result>
  /** One `read` at a position. Returns no bytes at the end of the file. */
  read(file: number, position: number, length: number): Promise<Buffer>
}

const onPool = <Result>(name: CallName | 'read', ...args: unknown[]) =>
  new Promise<Result>((resolve, reject) =>
    (fs[name] as (...args: unknown[]) => void)(...args, (error: Error | null, result: Result) =>
      error ? reject(error) : resolve(result),
    ),
  )

/** Uses the threads of libuv, for a process that has no journal. */
export const sharedThreads: FileCalls = {
  call: onPool,
  async read(file, position, length) {
    const buffer = Buffer.allocUnsafeSlow(length)
    return buffer.subarray(0, await onPool<number>('read', file, buffer, 0, length, position))
  },
}

const workerSource = `
const fs = require('node:fs')
const { parentPort } = require('node:worker_threads')
parentPort.on('message', ({ name, args }) => {
  try {
    if (name !== 'read') return parentPort.postMessage({ result: fs[name + 'Sync'](...args) })
    const [file, position, length] = args
    const buffer = Buffer.allocUnsafeSlow(length)
    parentPort.postMessage({ result: buffer.subarray(0, fs.readSync(file, buffer, 0, length, position)) }, [buffer.buffer])
  } catch ({ code, message }) {
    parentPort.postMessage({ error: { code, message } })
  }
})`

interface Outcome {
  readonly result?: unknown
  readonly error?: { readonly code: string; readonly message: string }
}

/** Runs one call at a time, on a thread that starts with the first. */
export class OwnThread implements FileCalls {
  private worker: Worker | null = null
  private readonly waiting: Deferred<unknown>[] = []
  private isClosed = false

  call<Result = void>(name: CallName | 'read', ...args: unknown[]): Promise<Result> {
    if (this.isClosed) return Promise.reject(new Error('the node is stopping'))
    this.worker ??= this.start()
    this.worker.ref()
    // A view would be sent with the whole buffer that it is part of.
    const copies = args.map(arg => (arg instanceof Uint8Array ? new Uint8Array(arg) : arg))
    const buffers = copies.flatMap(arg => (arg instanceof Uint8Array ? [arg.buffer as ArrayBuffer] : []))
    this.worker.postMessage({ name, args: copies }, buffers)
    const outcome = deferred<unknown>()
    this.waiting.push(outcome)
    return outcome.promise as Promise<Result>
  }

  async read(file: number, position: number, length: number): Promise<Buffer> {
    const bytes = await this.call<Uint8Array>('read', file, position, length)
    return Buffer.from(bytes.buffer, bytes.byteOffset, bytes.length)
  }

  /** Fails the calls in progress, and closes their files. It does not wait for storage that hangs. */
  close(): void {
    this.isClosed = true
    this.worker?.unref()
    void this.worker?.terminate()
  }

  private start(): Worker {
    const worker = new Worker(workerSource, { eval: true, execArgv: [] })
    worker.on('message', ({ result, error }: Outcome) => {
      const outcome = this.waiting.shift()!
      if (this.waiting.length === 0) worker.unref()
      if (error === undefined) outcome.resolve(result)
      else outcome.reject(Object.assign(new Error(error.message), { code: error.code }))
    })
    let failure = new Error('the node is stopping')
    worker.on('error', error => {
      failure = error
    })
    // Node.js joins its threads when it exits, and would wait forever for one whose system call hangs.
    const abandon = (status: number) => this.waiting.length > 0 && libc()?.exit(status)
    process.on('exit', abandon)
    worker.on('exit', () => {
      process.off('exit', abandon)
      this.worker = null
      for (const outcome of this.waiting.splice(0)) outcome.reject(failure)
    })
    return worker
  }
}
