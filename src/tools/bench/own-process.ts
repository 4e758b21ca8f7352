/**
 * A process that a benchmark starts, such as a node of Roundhouse or another store. It never outlives the benchmark: an
 * exit handler kills it and removes the temporary directories. If the benchmark itself is killed, Roundhouse nodes stop
 * when their standard input closes, and the kernel signals other programs (through `setpriv --pdeathsig`, if it is
 * available).
 */

import { accessSync, constants, mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { delimiter, join } from 'node:path'
import { pause } from '../../base/lib/clock.ts'
import { ManagedProcess, type ProcessOptions } from '../../base/lib/managed-process.ts'
import { tryReadText } from '../../base/lib/read-text.ts'
import { freePort } from '../../base/net/free-port.ts'

/** Amount of trailing output retained to explain an exit. */
const outputCharsDefault = 8_000
const linesShown = 12
const pollMs = 100
/** The unit of CPU time in /proc on every Linux system. */
const ticksPerSecond = 100
const removalMsMax = 10_000
/** These ports are below the ephemeral range, so an outgoing connection cannot take one while its node is down. */
const ports = { from: 10_000, to: 30_000 } as const

const running = new Set<OwnProcess>()
const directories = new Set<string>()

process.on('exit', endAll)

/** Kills the processes and removes the directories that still exist. */
export function endAll(): void {
  for (const child of running) void child.kill()
  for (const path of directories) removeDirectory(path)
}

export function temporaryDirectory(prefix = `roundhouse-bench-${process.pid}-`): string {
  const path = mkdtempSync(join(tmpdir(), prefix))
  directories.add(path)
  return path
}

/**
 * A scrub process outlives its killed node by a moment, and LMDB creates the directories that it opens, so an entry can
 * reappear during the removal. The retries of `rmSync` do not look for new entries, so it is called again instead.
 */
export function removeDirectory(path: string): void {
  const deadline = Date.now() + removalMsMax
  for (;;) {
    try {
      rmSync(path, { recursive: true, force: true })
      directories.delete(path)
      return
    } catch (error) {
      if (Date.now() > deadline) throw error
      Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 50)
    }
  }
}

/** Returns the path of a program in PATH, or null if it is not found. */
export function inPath(name: string, path = process.env.PATH ?? ''): string | null {
  for (const directory of path.split(delimiter).filter(each => each !== '')) {
    const candidate = join(directory, name)
    try {
      accessSync(candidate, constants.X_OK)
      return candidate
    } catch {
      // Try the next directory.
    }
  }
  return null
}

const given = new Set<number>()

/** Returns a port that was just free. This process never returns the same port twice. */
export async function ownPort(): Promise<number> {
  for (;;) {
    const port = ports.from + Math.floor(Math.random() * (ports.to - ports.from))
    if (given.has(port)) continue
    given.add(port)
    if ((await freePort(port)) !== null) return port
  }
}

export interface OwnCommand extends ProcessOptions {
  readonly name: string
  readonly outputCharsMax?: number
}

export class OwnProcess extends ManagedProcess {
  readonly name: string
  private text = ''

  constructor({ name, command, outputCharsMax = outputCharsDefault, ...options }: OwnCommand) {
    const wrapper = options.isSupervised ? null : inPath('setpriv')
    super({
      ...options,
      command: wrapper === null ? command : [wrapper, '--pdeathsig', 'KILL', '--', ...command],
    })
    this.name = name
    running.add(this)
    for (const stream of this.outputs) {
      stream.setEncoding('utf8')
      stream.on('data', (chunk: string) => {
        this.text = (this.text + chunk).slice(-outputCharsMax)
      })
    }
    void this.ended.then(({ error }) => {
      running.delete(this)
      if (error !== undefined) this.text += `${error.message}\n`
    })
  }

  /** The most recent output. */
  get output(): string {
    return this.text
  }

  lastLines(): string {
    return this.text.trimEnd().split('\n').slice(-linesShown).join('\n')
  }

  /** Returns the CPU time in seconds, or null if the process has exited or the system is not Linux. */
  cpuS(): number | null {
    return !this.isRunning || this.child.pid === undefined ? null : cpuOf(this.child.pid)
  }
}

/** Polls until `reasonOf` returns null instead of why `what` is not ready. Throws if a process exits first, or after `msMax`. */
export async function untilReady(
  what: string,
  reasonOf: () => Promise<string | null>,
  {
    members,
    msMax,
    signal,
  }: { members: readonly { readonly process: OwnProcess }[]; msMax: number; signal: AbortSignal },
): Promise<void> {
  for (const untilMs = performance.now() + msMax; ; await pause(pollMs, signal)) {
    const reason = await reasonOf().catch((error: Error) => error.message)
    if (reason === null) return
    signal.throwIfAborted()
    const ended = members.find(({ process }) => !process.isRunning)?.process
    if (ended !== undefined) throw new Error(`${ended.name} has exited:\n${ended.lastLines()}`)
    if (performance.now() > untilMs)
      throw new Error(`${what} is not ready after ${msMax / 1_000} s: ${reason}`)
  }
}

export function cpuOf(pid: number): number | null {
  const stat = tryReadText(`/proc/${pid}/stat`)
  return stat === null ? null : cpuIn(stat)
}

/** Extracts CPU seconds from /proc/PID/stat. The process name in parentheses can contain any character. */
export function cpuIn(stat: string): number {
  const fields = stat.slice(stat.lastIndexOf(')') + 2).split(' ')
  return (Number(fields[11]) + Number(fields[12])) / ticksPerSecond
}
