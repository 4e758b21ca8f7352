/**
 * A real node: one process of `roundhouse serve` with a data directory of its own. It can be stopped, killed, frozen and
 * started again. Whatever happens to the test, no process and no directory outlives it: the nodes hold a pipe to their
 * parent, and an exit handler kills what still runs.
 */
import { OwnProcess, temporaryDirectory as ownDirectory } from '../../src/bench/own-process.ts'
import type { Exit } from '../../src/lib/managed-process.ts'
import { programPath } from './cluster-program.ts'

export { ownPort as freePort, removeDirectory } from '../../src/bench/own-process.ts'
export type { Exit }

/** How much of each node's output is kept for the report of a failure. */
const outputCharsMax = 1_000_000

// The test runner sends SIGTERM to a file that takes too long, and the exit handler of own-process.ts must still run.
for (const name of ['SIGTERM', 'SIGINT', 'SIGHUP'] as const) process.once(name, () => process.exit(1))

export const temporaryDirectory = (): string => ownDirectory('roundhouse-cluster-')

/** A first start fills 128 MiB with zeroes by default: of a hundred starts that is most of what a disk has to do here. */
const smallFiles = { JOURNAL_BUDGET: '64MiB', DISK_RESERVE: '8MiB' }

export class NodeProcess {
  readonly id: string
  readonly port: number
  readonly dataDir: string
  /** Flags beside those of its place, for every start. */
  flags: readonly string[]
  /** Variables beside PATH, for every start. */
  env: Readonly<Record<string, string>> = {}
  /** What Node itself is told, for every start. */
  runtime: readonly string[] = []
  /** The `main.js` to start. Absent: the program under test. */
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

  /** Runs and is not frozen: a call may get an answer. */
  get isAwake(): boolean {
    return this.isRunning && !this.isFrozen
  }

  get pid(): number {
    if (this.child === null || !this.isRunning) throw new Error(`${this.id} does not run`)
    return this.child.pid
  }

  /** What the process has printed, all starts together. */
  get output(): string {
    return this.earlierOutput + (this.child?.output ?? '')
  }

  /** Settles when the process of the last start has ended. */
  get ended(): Promise<Exit> {
    return this.child?.ended ?? Promise.resolve({ code: null, signal: null })
  }

  start(): this {
    if (this.isRunning) throw new Error(`${this.id} runs already`)
    const own = ['--node-id', this.id, '--host', '127.0.0.1', '--port', String(this.port)]
    const args = ['serve', ...own, '--data-dir', this.dataDir, ...this.flags]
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

  /** Asks it to end, as an operator would; resolves with how it did. */
  stop(): Promise<Exit> {
    return this.child?.kill('SIGTERM') ?? this.ended
  }

  /** kill -9: no chance to write anything more. */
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
