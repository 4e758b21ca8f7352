/** A program that runs under a lock. Neither the program nor the processes that it starts may outlive the lock. */
import { type ChildProcess, spawn } from 'node:child_process'
import { constants } from 'node:os'
import { systemReason } from '../../../base/lib/system-reason.ts'
import type { Shell } from '../core/shell.ts'

/** The statuses of a Unix shell. */
const statuses = { notExecutable: 126, notFound: 127, signalBase: 128 } as const

/** A watchdog kills the processes when its pipe from this process closes, which also happens if this process is killed. */
const groupWatchdog = 'read line; kill -s KILL -- -$1'
/**
 * Without a process group, the watchdog finds the processes through their parents, and sends them each signal that it reads. It remembers
 * the processes, because a signal may kill a parent and leave its child running.
 */
const treeWatchdog = `
  tree() { for pid; do echo $pid; tree $(cat /proc/$pid/task/*/children || pgrep -P $pid); done; }
  send() { pids=$(tree $pids | sort -nu); kill -$1 $pids; }
  pids=$1
  while read signal; do send $signal; done
  send 9`

/**
 * A process group of its own lets a signal reach the program's children too. In a terminal, the program stays in our group
 * instead, or it could not prompt for a password.
 */
export const hasOwnGroup = ({ stdin }: Shell): boolean => !stdin.isTerminal && process.platform !== 'win32'

export class Child {
  /** Resolves with the exit status as a shell reports it. The caller must then call `close`. */
  readonly ended: Promise<number>
  private readonly hasOwnGroup: boolean
  private readonly process: ChildProcess
  private readonly watchdog: ChildProcess | null = null
  private readonly watchdogEnded: Promise<unknown> | null = null

  constructor(
    [program, ...args]: readonly string[],
    variables: Readonly<Record<string, string>>,
    shell: Shell,
  ) {
    this.hasOwnGroup = hasOwnGroup(shell)
    this.process = spawn(program!, args, {
      env: { ...shell.env, ...variables },
      stdio: [shell.stdin.stream === null ? 'ignore' : 'inherit', 'inherit', 'inherit'],
      detached: this.hasOwnGroup,
    })
    this.ended = new Promise<number>(resolve => {
      this.process.on('exit', (code, signal) =>
        resolve(code ?? statuses.signalBase + constants.signals[signal!]),
      )
      this.process.on('error', (error: NodeJS.ErrnoException) => {
        shell.stderr.write(`error: cannot run ${program}: ${systemReason(error)}\n`)
        resolve(error.code === 'ENOENT' ? statuses.notFound : statuses.notExecutable)
      })
    })
    const { pid } = this.process
    if (pid === undefined) return
    const script = this.hasOwnGroup ? groupWatchdog : treeWatchdog
    const watchdog = spawn('/bin/sh', ['-c', script, 'sh', String(pid)], {
      stdio: ['pipe', 'ignore', 'ignore'],
      detached: true,
    })
    // A system without a shell has no watchdog.
    this.watchdogEnded = new Promise(resolve => watchdog.on('error', resolve).on('exit', resolve))
    watchdog.stdin?.on('error', () => {})
    if (watchdog.pid !== undefined) this.watchdog = watchdog
  }

  signal(number: number): void {
    const { pid } = this.process
    if (pid === undefined) return
    try {
      if (this.hasOwnGroup) process.kill(-pid, number)
      else if (this.watchdog?.stdin?.writable === true) this.watchdog.stdin.write(`${number}\n`)
      else this.process.kill(number)
    } catch {
      // Every process of the group has ended.
    }
  }

  /** `killsRest` kills the processes that the program has left behind. */
  async close(killsRest: boolean): Promise<void> {
    if (killsRest) {
      this.signal(constants.signals.SIGKILL)
      this.watchdog?.stdin?.end()
    } else this.watchdog?.kill('SIGKILL')
    await this.watchdogEnded
  }
}
