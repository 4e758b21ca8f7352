/**
 * A child process that its parent starts, reads and stops. A supervised child is a node with ROUNDHOUSE_SUPERVISED set:
 * it stops when its standard input closes, which the kernel also does if the parent is killed.
 */
import { type ChildProcess, spawn } from 'node:child_process'
import type { Readable } from 'node:stream'

/** A node stops within 8 s. */
const stopMsDefault = 10_000

export interface ProcessOptions {
  readonly command: readonly string[]
  readonly env: Readonly<Record<string, string | undefined>>
  readonly directory?: string
  readonly isSupervised: boolean
  /** By default the child has its own process group, so that Ctrl-C reaches only the parent, which then stops it. */
  readonly sharesProcessGroup?: boolean
}

export interface Exit {
  readonly code: number | null
  readonly signal: NodeJS.Signals | null
  /** Set if the process could not be started. */
  readonly error?: Error
}

export class ManagedProcess {
  /** Resolves when the process has exited and its output has been read. */
  readonly ended: Promise<Exit>
  /** Standard output and standard error. */
  readonly outputs: readonly Readable[]
  protected readonly child: ChildProcess
  private hasEnded = false

  constructor({ command, env, directory, isSupervised, sharesProcessGroup = false }: ProcessOptions) {
    const child = spawn(command[0]!, command.slice(1), {
      cwd: directory,
      env: isSupervised ? { ...env, ROUNDHOUSE_SUPERVISED: '1' } : env,
      detached: !sharesProcessGroup,
      stdio: [isSupervised ? 'pipe' : 'ignore', 'pipe', 'pipe'],
    })
    this.child = child
    this.outputs = [child.stdout!, child.stderr!]
    // 'close' reports the exit, so a pipe that breaks before it can be ignored.
    child.stdin?.on('error', () => {})
    this.ended = new Promise(resolve => {
      const end = (exit: Exit) => {
        this.hasEnded = true
        resolve(exit)
      }
      child.on('error', error => {
        if (child.pid === undefined) end({ code: null, signal: null, error })
      })
      child.once('close', (code, signal) => end({ code, signal }))
    })
  }

  get isRunning(): boolean {
    return !this.hasEnded
  }

  get pid(): number {
    if (this.child.pid === undefined) throw new Error(`${this.child.spawnfile} could not be started`)
    return this.child.pid
  }

  kill(signal: NodeJS.Signals = 'SIGKILL'): Promise<Exit> {
    this.child.kill(signal)
    return this.ended
  }

  /** Tells the process to stop, and kills it after `msMax`. Returns false if it had to be killed. */
  async stop(msMax = stopMsDefault): Promise<boolean> {
    if (this.hasEnded) return true
    if (this.child.stdin === null) this.child.kill('SIGTERM')
    else this.child.stdin.end()
    let isKilled = false
    const timer = setTimeout(() => {
      isKilled = true
      this.child.kill('SIGKILL')
    }, msMax)
    await this.ended
    clearTimeout(timer)
    return !isKilled
  }
}
