/**
 * A real node: one `roundhouse serve` process with its own data directory. It can be stopped, killed, frozen and
 * restarted. No process or directory outlives the test: each node holds a pipe to its parent, and an exit handler kills
 * those that are still running.
 */

import type { Exit } from '../../src/base/lib/managed-process.ts'
import { OwnProcess, temporaryDirectory as ownDirectory } from '../../src/tools/bench/own-process.ts'
import { programPath } from './cluster-program.ts'
import { shortRunFlags } from './program.ts'

export { ownPort as freePort, removeDirectory } from '../../src/tools/bench/own-process.ts'
export type { Exit }

/** How much of each node's output is retained for a failure report. */
const outputCharsMax = 1_000_000

// The test runner sends SIGTERM to a file that takes too long, and the exit handler of own-process.ts must still run.
for (const name of ['SIGTERM', 'SIGINT', 'SIGHUP'] as const) process.once(name, () => process.exit(1))

export const temporaryDirectory = (): string => ownDirectory('roundhouse-cluster-')

/** By default, a first start writes 128 MiB of zeros. Over a hundred starts, that would be most of the disk load. */
const smallFiles = { JOURNAL_BUDGET: '64MiB', DISK_RESERVE: '8MiB' }

export class NodeProcess {
  readonly id: string
  readonly port: number
  readonly dataDir: string
  /** Flags for every start, besides those for the node's address and directory. */
  flags: readonly string[]
  /** Environment variables besides PATH, for every start. */
  env: Readonly<Record<string, string>> = {}
  /** Node.js options for every start. */
  runtime: readonly string[] = shortRunFlags
  /** The `main.js` to start. Defaults to the program under test. */
  program: string | undefined
  /** The process of the last start. */
  private child: OwnProcess | null = null
  private isFrozen = false
  private earlierOutput = ''

  constructor(id: string, port: number, dataDir: string, flags: readonly string[]) {
    this.id = id
    this.port = port
    this.dataDir = dataDir
    this.flags = flags
  }

  get address(): string {
    return `127.0.0.1:${this.port}`
  }

  get isRunning(): boolean {
    return this.child?.isRunning === true
  }

  /** Whether the process is running and not frozen, so that it can respond. */
  get isAwake(): boolean {
    return this.isRunning && !this.isFrozen
  }

  get pid(): number {
    if (this.child === null || !this.isRunning) throw new Error(`${this.id} does not run`)
    return this.child.pid
  }

  /** The output of the node across all starts. */
  get output(): string {
    return this.earlierOutput + (this.child?.output ?? '')
  }

  /** Settles when the process of the last start has ended. */
  get ended(): Promise<Exit> {
    return this.child?.ended ?? Promise.resolve({ code: null, signal: null })
  }

  start({ isAfterFlags = false } = {}): this {
    if (this.isRunning) throw new Error(`${this.id} runs already`)
    const own = ['--node-id', this.id, '--host', '127.0.0.1', '--port', String(this.port)]
    const args = [
      ...(isAfterFlags ? [...own, 'serve'] : ['serve', ...own]),
      '--data-dir',
      this.dataDir,
      ...this.flags,
    ]
    this.earlierOutput = this.output.slice(-outputCharsMax)
    this.isFrozen = false
    this.child = new OwnProcess({
      name: this.id,
      command: [process.execPath, ...this.runtime, this.program ?? programPath(), ...args],
      env: { PATH: process.env.PATH ?? '', ...smallFiles, ...this.env },
      isSupervised: true,
      sharesProcessGroup: true,
      outputCharsMax,
    })
    return this
  }

  /** Stops the node gracefully, as an operator would, and resolves with its exit status. */
  stop(): Promise<Exit> {
    return this.child?.kill('SIGTERM') ?? this.ended
  }

  /** Sends SIGKILL, so the node cannot write anything more. */
  kill(): Promise<Exit> {
    return this.child?.kill() ?? this.ended
  }

  freeze(): void {
    this.isFrozen = true
    process.kill(this.pid, 'SIGSTOP')
  }

  resume(): void {
    process.kill(this.pid, 'SIGCONT')
    this.isFrozen = false
  }
}
