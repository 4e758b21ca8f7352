/**
 * When `npx roundhouse serve` is killed by its PID, npx ends the shell it started but does not forward the signal. The
 * node would keep running and hold its port under an unknown PID. So a process started by npx stops when its shell or
 * npx exits.
 */
import { readFileSync } from 'node:fs'

const pollMs = 100

/** The command that a hint should show. It is never npx, which in another directory would download an unrelated package. */
export function programName(env: Readonly<Record<string, string | undefined>>): string {
  if (env.npm_package_name === 'roundhouse' || env._ === './roundhouse') return './roundhouse'
  return env.npm_lifecycle_event === undefined ? 'roundhouse' : 'node_modules/.bin/roundhouse'
}

/** What `launchers` returns if another process has adopted this one or its shell. */
const adopted = 'adopted'

function statOf(pid: number) {
  const [, name, parent, group] =
    /^\d+ \((.*)\) \S (\d+) (\d+)/s.exec(readFileSync(`/proc/${pid}/stat`, 'latin1')) ?? []
  return { isShell: /^(sh|dash|ash|bash)$/.test(name ?? ''), parent: Number(parent), group: Number(group) }
}

/** Identifies the parent and, if that is a shell, its parent. SIGKILL and SIGHUP end npx but not its shell. */
export function launchers(
  { pid, ppid }: Pick<NodeJS.Process, 'pid' | 'ppid'> = process,
  stat = statOf,
): string {
  try {
    const [{ group }, parent] = [stat(pid), stat(ppid)]
    const launcher = parent.isShell && parent.parent > 0 ? stat(parent.parent) : parent
    // npx may have exited while this process was loading. It starts no new process group, so it would be in this one.
    if (group !== pid && group !== ppid && group !== launcher.group) return adopted
    return `${ppid} ${parent.isShell ? parent.parent : ''}`
  } catch (error) {
    // Only Linux has this file. Any other failure, such as a lack of descriptors, says nothing about the parent.
    return (error as NodeJS.ErrnoException).code === 'ENOENT' ? `${ppid} ` : ''
  }
}

/**
 * Calls `onEnd` at most once. It does not apply to other programs run by npx, or to lines with &, which may detach on
 * purpose.
 */
export function whenNpxEnds(
  env: Readonly<Record<string, string | undefined>>,
  parent: () => unknown,
  onEnd: () => void,
): void {
  const { npm_lifecycle_event: event, npm_lifecycle_script: script = '' } = env
  if (event !== 'npx' || !/^['"]?roundhouse\b[^&]*$/.test(script)) return
  const shell = parent()
  const timer = setInterval(() => {
    if (shell !== adopted && [shell, ''].includes(parent())) return
    clearInterval(timer)
    onEnd()
  }, pollMs)
  timer.unref()
}
