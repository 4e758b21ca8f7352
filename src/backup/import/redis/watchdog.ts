/**
 * Cleans up after this process if it dies without running its exit handlers, as after SIGKILL. A shell reads a pipe from
 * this process, and the kernel closes that pipe however the process ends.
 */
import { type ChildProcess, spawn } from 'node:child_process'

/** Each input line is the ID of the running child, or empty if there is none. */
const script = `
while read -r line; do child=$line; done
[ -z "$child" ] || kill -9 "$child"
command -p rm -rf -- "$1"`

export interface Watchdog {
  /** Registers the child to kill. The previous one must have exited. */
  watch(child: ChildProcess): void
  /** Stops the watchdog without cleaning up. */
  stop(): void
}

/** If this process dies before `stop`, the watchdog kills the registered child and removes `directory`. */
export function startWatchdog(directory: string): Watchdog {
  // A separate session survives signals to the process group, such as the SIGHUP of a closed terminal, which Redis ignores.
  const shell = spawn('/bin/sh', ['-c', script, 'roundhouse-watchdog', directory], {
    detached: true,
    env: {},
    stdio: ['pipe', 'ignore', 'ignore'],
  })
  // The watchdog is only a fallback, so the caller continues without it.
  shell.on('error', () => {})
  shell.stdin?.on('error', () => {})
  const register = (pid: number | undefined) => shell.stdin?.write(`${pid ?? ''}\n`)
  return {
    watch: child => {
      register(child.pid)
      // The system may reuse the ID of a process that has exited.
      child.once('exit', () => register(undefined))
    },
    stop: () => void shell.kill('SIGKILL'),
  }
}
