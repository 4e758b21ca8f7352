/**
 * When `npx roundhouse serve` is killed by its PID, npx ends the shell it started but does not forward the signal. The
 * node would keep running and hold its port under an unknown PID. So a process started by npx stops when its shell
 * exits.
 */

const pollMs = 250

/**
 * Calls `onEnd` at most once. It does not apply to other programs run by npx, or to lines with &, which may detach on
 * purpose.
 */
export function whenNpxEnds(
  env: Readonly<Record<string, string | undefined>>,
  parent: () => number,
  onEnd: () => void,
): void {
  const { npm_lifecycle_event: event, npm_lifecycle_script: script = '' } = env
  if (event !== 'npx' || !/^['"]?roundhouse\b[^&]*$/.test(script)) return
  const shell = parent()
  const timer = setInterval(() => {
    if (parent() === shell) return
    clearInterval(timer)
    onEnd()
  }, pollMs)
  timer.unref()
}
