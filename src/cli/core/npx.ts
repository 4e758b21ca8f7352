/**
 * `npx roundhouse serve`, stopped by its pid: npx ends the shell that it started us in, and passes no signal on. A node would
 * run on and hold its port, and nobody would know its pid. So what npx started ends when its shell does.
 */

const pollMs = 250

/** `onEnd` is called once, if ever. Other programs that npx starts may leave us behind on purpose, and so may a line with &. */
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
