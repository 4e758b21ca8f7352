/** A program that must not outlive the lock under which it runs. */
import { type ChildProcess, spawn } from 'node:child_process'
import { constants } from 'node:os'
import { systemReason } from '../../../base/lib/system-reason.ts'
import type { Shell } from '../core/shell.ts'

/** The statuses of a Unix shell. */
const statuses = { notExecutable: 126, notFound: 127, signalBase: 128 } as const

export class Child {
  /** Resolves with the exit status as a shell reports it. */
  readonly ended: Promise<number>
  /**
   * A process group of its own lets a signal reach the program's children too. In a terminal, the program stays in our group
   * instead, or it could not prompt for a password, and Ctrl-Z would stop only the renewals of its lock.
   */
  readonly hasOwnGroup: boolean
  private readonly process: ChildProcess

  constructor(
    [program, ...args]: readonly string[],
    variables: Readonly<Record<string, string>>,
    shell: Shell,
  ) {
    this.hasOwnGroup = !shell.stdin.isTerminal && process.platform !== 'win32'
    this.process = spawn(program!, args, {
      env: { ...shell.env, ...variables },
      stdio: [shell.stdin.stream === null ? 'ignore' : 'inherit', 'inherit', 'inherit'],
      detached: this.hasOwnGroup,
    })
    const watchdog = this.startWatchdog()
    this.ended = new Promise<number>(resolve => {
      this.process.on('exit', (code, signal) =>
        resolve(code ?? statuses.signalBase + constants.signals[signal!]),
      )
      this.process.on('error', (error: NodeJS.ErrnoException) => {
        shell.stderr.write(`error: cannot run ${program}: ${systemReason(error)}\n`)
        resolve(error.code === 'ENOENT' ? statuses.notFound : statuses.notExecutable)
      })
    }).finally(() => watchdog?.kill('SIGKILL'))
  }

  signal(signal: NodeJS.Signals | number): void {
    const { target } = this
    try {
      if (!this.hasOwnGroup) this.process.kill(signal)
      else if (target !== null) process.kill(target, signal)
    } catch {
      // Every process of the group has ended.
    }
  }

  /** The argument of `kill`, or null if the program did not start. */
  private get target(): number | null {
    const { pid } = this.process
    return pid === undefined ? null : this.hasOwnGroup ? -pid : pid
  }

  /** Kills the program when its pipe from this process closes, which also happens if this process is killed. */
  private startWatchdog(): ChildProcess | null {
    const { target } = this
    if (target === null) return null
    const watchdog = spawn('/bin/sh', ['-c', `read line; kill -s KILL -- ${target}`], {
      stdio: ['pipe', 'ignore', 'ignore'],
      detached: true,
    })
    // A system without a shell has no watchdog.
    return watchdog.on('error', () => {})
  }
}
