/**
 * Runs the lookups of a node in a child process. In the node itself, libuv would run two at a time, on the threads that also
 * serve the disk, and wait for them at exit. Two names of stopped nodes would then delay all others. The size of that pool is
 * fixed before any code of an ES module runs, and worker threads share the pool.
 */
import { type ChildProcess, spawn } from 'node:child_process'
import { getDefaultResultOrder, type LookupAddress } from 'node:dns'
import type { Clock } from '../lib/clock.ts'
import { type Deferred, deferred } from '../lib/deferred.ts'
import type { Logger } from '../lib/logger.ts'
import { lookupInProcess } from './names.ts'

/** libuv gives lookups half of its threads. */
const slowLookupsMax = 32
/** The least time between two starts of the child. */
const restartMs = 10_000

/** The child kills itself when the node is gone, because a normal exit would wait for its lookups. */
const program = `
const { lookup } = require('node:dns')
process.title = 'roundhouse-dns'
process.on('message', name =>
  lookup(name, { all: true }, (error, addresses) =>
    process.send({ name, addresses, error: error && { code: error.code, message: error.message } }, () => {})))
const end = () => process.kill(process.pid, 'SIGKILL')
process.on('disconnect', end).on('SIGINT', () => {}).on('SIGTERM', () => {}).on('SIGHUP', () => {})
if (!process.connected) end()
`

interface Response {
  readonly name: string
  readonly addresses: readonly LookupAddress[]
  readonly error: { readonly code: string; readonly message: string } | null
}

export class LookupProcess {
  private readonly clock: Clock
  private readonly log: Logger
  private child: ChildProcess | null = null
  private startedMs = Number.NEGATIVE_INFINITY
  private readonly pending = new Map<string, Deferred<readonly LookupAddress[]>>()

  constructor(clock: Clock, log: Logger) {
    this.clock = clock
    this.log = log
  }

  /** Only one lookup of a name may be in flight, which `Names` ensures. */
  lookup(name: string): Promise<readonly LookupAddress[]> {
    // The hosts file has this name, so a local cluster needs no further processes.
    if (name === 'localhost') return lookupInProcess(name)
    if (this.child === null && this.clock.now() - this.startedMs >= restartMs) this.start()
    if (this.child === null) return lookupInProcess(name)
    const result = deferred<readonly LookupAddress[]>()
    this.pending.set(name, result)
    this.keepAlive('ref')
    // A child that could not be started has no channel, and reports an error next.
    if (this.child.connected) this.child.send(name)
    return result.promise
  }

  private start(): void {
    this.startedMs = this.clock.now()
    const flags = ['--max-semi-space-size=1', `--dns-result-order=${getDefaultResultOrder()}`]
    const env = { ...process.env, NODE_OPTIONS: '', UV_THREADPOOL_SIZE: String(2 * slowLookupsMax) }
    try {
      const child = spawn(process.execPath, [...flags, '--eval', program], {
        env,
        stdio: ['ignore', 'ignore', 'ignore', 'ipc'],
      })
      this.child = child
      child.on('message', (response: Response) => this.settle(response))
      child.on('error', error => this.child === child && this.lose(error.message))
      child.on('exit', (code, signal) => this.child === child && this.lose(`it exited: ${signal ?? code}`))
    } catch (error) {
      this.lose((error as Error).message)
    }
  }

  private settle({ name, addresses, error }: Response): void {
    const result = this.pending.get(name)
    this.pending.delete(name)
    if (this.pending.size === 0) this.keepAlive('unref')
    if (error === null) result?.resolve(addresses)
    else result?.reject(Object.assign(new Error(error.message), { code: error.code }))
  }

  /** Like a lookup in this process, one in the child keeps the event loop alive. */
  private keepAlive(method: 'ref' | 'unref'): void {
    this.child?.[method]()
    this.child?.channel?.[method]()
  }

  private lose(why: string): void {
    this.log.warn('the process for DNS lookups has failed: until it restarts, slow lookups delay others', {
      why,
    })
    if (this.child?.connected === true) this.child.disconnect()
    this.child = null
    for (const [name, { resolve, reject }] of this.pending) lookupInProcess(name).then(resolve, reject)
    this.pending.clear()
  }
}
