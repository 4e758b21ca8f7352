/**
 * Decides what a subcommand does when its standard output is closed. By default it runs to completion, so that
 * `roundhouse health | head -0` still reports the health and no operation stops halfway. `Subcommand.whenOutputCloses`
 * selects another behavior. A write error is always a failure, unless it only means that the reader has exited.
 */
import { exitCodes, type Input, type Shell, type Subcommand } from './shell.ts'

const readerGoneCodes: readonly unknown[] = ['EPIPE', 'ECONNRESET']

export async function runWatchingOutput(subcommand: Subcommand, input: Input, shell: Shell): Promise<number> {
  const { closed } = shell.stdout
  if (closed === undefined) return await subcommand.run(input, shell)
  const behavior = subcommand.whenOutputCloses?.(input) ?? 'continue'
  const signal = behavior === 'continue' ? shell.signal : AbortSignal.any([shell.signal, closed])
  const code = await subcommand.run(input, { ...shell, signal }).catch((error: unknown) => {
    if (behavior === 'continue' || !closed.aborted) throw error
    return exitCodes.done
  })
  // The last write may be the one that fails. After a signal, a reader that has stalled must not delay the exit.
  if (!shell.signal.aborted) await shell.stdout.flushed?.()
  if (!closed.aborted) return code
  const error = closed.reason as NodeJS.ErrnoException
  const isReaderGone = readerGoneCodes.includes(error.code)
  if (isReaderGone && behavior !== 'fail') return code
  const reason = isReaderGone ? 'its reader closed it' : error.message
  shell.stderr.write(`error: standard output is incomplete: ${reason}\n`)
  return exitCodes.failed
}
