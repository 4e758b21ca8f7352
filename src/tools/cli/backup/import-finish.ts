/**
 * `import URL --finish` starts the drain of a running import and reports its result. A signal cannot do that reliably: npx and
 * other launchers do not forward it, or replace the exit status. The two processes meet in the import's ledger.
 */

import type { Ledger } from '../../../backup/import/follow/ledger.ts'
import { importError, RemoteError } from '../../../base/errors.ts'
import { pause } from '../../../base/lib/clock.ts'
import { formatDuration } from '../../../base/lib/units.ts'
import { interrupted } from '../core/shell.ts'

const pollMs = 250
/** A running import has responded by then, unless it is overloaded or cannot reach the destination. */
const silenceMs = 2_000

/** Runs in the import until `until` aborts. Clearing the request shows that the import is alive. */
export async function serveFinish(ledger: Ledger, onRequest: () => void, until: AbortSignal): Promise<void> {
  const serve = async () => {
    if ((await ledger.get('finish')) === null) return
    await ledger.requireOwner()
    await ledger.set('finish', null)
    onRequest()
  }
  // The import itself reports a destination that fails.
  for (; !until.aborted; await pause(pollMs, until)) await serve().catch(() => {})
}

/** Returns the result that the import has stored. */
export async function requestFinish(
  ledger: Ledger,
  source: string,
  timeoutMs: number,
  signal: AbortSignal,
  log: (line: string) => void,
): Promise<string> {
  const reject = (why: string) => importError(source, why)
  const [owner, drained] = [await ledger.get('owner'), await ledger.get('drained')]
  if (owner === null)
    throw reject('no import of it is running; pass the same URL, --database and selection as to --follow')
  // The result of an earlier import must not pass for that of one that has failed to start.
  if (drained !== null) throw reject(`no import of it is running; the last one ended its drain at ${drained}`)
  if ((await ledger.get('result')) !== null)
    throw reject('no import of it is running; the last one has failed')
  let hasWarned = false
  for (let aliveMs = performance.now(); ; await pause(pollMs, signal)) {
    const result = await ledger.get('result')
    if (result !== null) return result
    if (signal.aborted || performance.now() > aliveMs + timeoutMs) break
    if (!hasWarned && performance.now() > aliveMs + silenceMs) {
      hasWarned = true
      log(
        `no import of ${source} seems to be running; waiting up to ${formatDuration(timeoutMs)} for a response`,
      )
    }
    if ((await ledger.get('finish')) !== null) continue
    aliveMs = performance.now()
    await ledger.set('finish', 'requested')
  }
  await ledger.set('finish', null)
  if (signal.aborted) throw interrupted(signal)
  throw new RemoteError('NOT_READY', `the import of ${source} does not respond; start it again with --follow`)
}
