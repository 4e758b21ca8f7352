/** Work on other threads is real, but takes a fixed simulated time, so that it ends at the same point of every run. */
import crypto from 'node:crypto'
import { existsSync, readFileSync } from 'node:fs'
import threads from 'node:worker_threads'
import zlib from 'node:zlib'
import type { FileLoader } from '../../../src/base/system/file-loader.ts'
import { after, hold, takes } from './world.ts'

const RealWorker = threads.Worker
const workerMs = 5
const poolMs = 0.1

export const threadCounters = { workerRequests: 0 }

/** What the messages of the program's threads have in common, as far as it matters here. */
type Message = { readonly kind?: string; readonly request?: { readonly kind?: string } } | null

interface Request {
  readonly events: [name: string, ...args: unknown[]][]
  readonly resume: () => void
}

/** The thread must reply to each message once. A script thread may first report that it has started, and exits on null. */
class Worker extends RealWorker {
  private readonly requests: Request[] = []
  declare private id: number | undefined

  /** The real one becomes -1 at an arbitrary moment. */
  // @ts-expect-error: the base class has a getter, which its type declares as a field.
  override get threadId(): number {
    this.id ??= Reflect.get(RealWorker.prototype, 'threadId', this) as number
    return this.id
  }

  override postMessage(...args: Parameters<threads.Worker['postMessage']>): void {
    const message = args[0] as Message
    if (message !== null) this.awaitReply()
    if (message === null || message.request?.kind === 'close') this.exitSoon()
    super.postMessage(...args)
  }

  private awaitReply(): void {
    threadCounters.workerRequests++
    const request: Request = { events: [], resume: hold() }
    this.requests.push(request)
    // Scheduled now, because the threads of several nodes finish in any order.
    after(workerMs, () => {
      for (const event of request.events) super.emit(...event)
    })
    super.ref()
  }

  private exitSoon(): void {
    after(workerMs, () => super.emit('exit', 0))
  }

  override emit(name: string, ...args: unknown[]): boolean {
    if (name !== 'message' && name !== 'error' && name !== 'exit') return super.emit(name, ...args)
    const [request] = this.requests
    if (request === undefined) return name !== 'exit' && super.emit(name, ...args)
    request.events.push([name, ...args])
    if (name === 'exit') for (const each of this.requests.splice(0)) each.resume()
    else if (name === 'message' && (args[0] as Message)?.kind !== 'started') this.requests.shift()!.resume()
    if (this.requests.length === 0) super.unref()
    return true
  }

  override terminate(): Promise<number> {
    this.exitSoon()
    return super.terminate()
  }

  /** Node.js calls this when the real thread exits, which can be before its last events are due. */
  override removeAllListeners(): this {
    return this
  }

  override ref(): void {}

  override unref(): void {
    if (this.requests.length === 0) super.unref()
  }
}

type Call = (...args: unknown[]) => unknown

/** Replaces functions that call back from libuv's threads with their synchronous forms. */
function inline(module: object, names: readonly string[]): void {
  const calls = module as Record<string, Call>
  for (const name of names)
    calls[name] = (...args) => {
      const done = args.pop() as (error: unknown, result?: unknown) => void
      try {
        after(poolMs, done.bind(null, null, calls[`${name}Sync`]!(...args)))
      } catch (error) {
        after(poolMs, () => done(error))
      }
    }
}

/** Call it before the nodes' code is loaded. */
export function simulateThreads(): void {
  Object.assign(threads, { Worker })
  inline(crypto, ['pbkdf2', 'scrypt'])
  const codecs = ['gzip', 'gunzip', 'deflate', 'inflate', 'brotliCompress', 'brotliDecompress']
  inline(zlib, codecs)
  // A stream of zlib has one chunk on another thread at a time.
  const streams = Object.getPrototypeOf(Object.getPrototypeOf(zlib.Gzip.prototype)) as { _transform: Call }
  const { _transform } = streams
  streams._transform = function (this: NodeJS.EventEmitter, chunk, encoding, done) {
    const transformed = new Promise(resolve => {
      this.once('close', resolve)
      _transform.call(this, chunk, encoding, () => resolve(this.off('close', resolve)))
    })
    void takes(poolMs, transformed).then(() => (done as Call)())
  }
  const compilers = (globalThis as unknown as { WebAssembly: Record<string, Call> }).WebAssembly
  for (const name of ['compile', 'instantiate']) {
    const real = compilers[name]!
    compilers[name] = (...args) => takes(poolMs, real(...args) as Promise<unknown>)
  }
}

export interface Store {
  readonly lmdb: { openLater(replica: number): Promise<void> }
  open(replica: number): unknown
}

/** `openLater` is the only call that waits for a thread of the LMDB library. Its class is private to the store. */
export function holdDuringLmdbThread(store: Store): void {
  const { open } = store
  store.open = function (replica) {
    store.open = open
    const base = Object.getPrototypeOf(this.lmdb) as Store['lmdb']
    const { openLater } = base
    base.openLater = function (each) {
      return takes(poolMs, openLater.call(this, each))
    }
    return open.call(this, replica)
  }
}

/**
 * The kernel may evict a node's pages during a run. The loader's thread does not reply to each message, and would then hold
 * time still forever.
 */
export function loadWithoutThread(loader: FileLoader): void {
  loader.load = (extents, done) => {
    for (const path of new Set(extents.map(({ path }) => path))) if (existsSync(path)) readFileSync(path)
    after(0, done)
  }
}
