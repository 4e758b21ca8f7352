import { constants } from 'node:os'
import { formatDuration, parseDuration } from '../../../base/lib/units.ts'
import type { Client } from '../../../client/client.ts'
import { leaseLimits } from '../../../client/locks/acquire.ts'
import type { Lock } from '../../../client/locks/lock.ts'
import { connectionOptions, databaseOption, withDatabase } from '../core/connection.ts'
import { exitCodes, type Input, interrupted, type Shell, type Subcommand, UsageError } from '../core/shell.ts'
import { Child, hasOwnGroup } from './child.ts'

/**
 * A holder learns that it has lost the lock a tenth of the lease before the lease ends (client/locks/lock.ts). The command gets half of
 * that time to stop.
 */
const graceShare = 1 / 20
const waitMsMax = 24 * 86_400_000
const { SIGCONT, SIGINT, SIGKILL, SIGSTOP, SIGTERM } = constants.signals

export const lockSubcommand: Subcommand = {
  path: ['lock'],
  summary: 'Run a command while holding a lock',
  group: 'data',
  positionals: [
    { name: 'name', kind: 'required', describe: 'The name of the lock, whose key is lock:NAME' },
    { name: 'command', kind: 'required', describe: 'The program to run, after --', offers: 'files' },
    { name: 'arguments', kind: 'many', describe: 'Its arguments', offers: 'files' },
  ],
  options: {
    ttl: {
      kind: 'text',
      describe: 'How long the lock stays taken if this process dies; it is renewed while the command runs',
      fallback: formatDuration(leaseLimits.ttlMsDefault),
    },
    wait: { kind: 'text', describe: 'How long to wait for the lock; 0 tries once', fallback: 'no limit' },
    ...databaseOption,
    ...connectionOptions,
  },
  examples: [
    ['lock migration -- ./migrate.sh --all', 'waits for the lock, runs the script and releases the lock'],
    ['lock report --wait 0 -- ./report.sh', 'exits with status 75 if the lock is taken'],
  ],
  notes:
    'The exit status is that of the command, which gets the fencing token in ROUNDHOUSE_LOCK_TOKEN. If the lock is lost, the command gets SIGTERM, and SIGKILL after a twentieth of --ttl, and the status is 75.',
  run(input, shell) {
    const [name, ...command] = input.positionals as [string, ...string[]]
    if (name === '' || command[0] === '') throw new UsageError(['the name and the command must not be empty'])
    const { ttlMsDefault, ttlMsMin, ttlMsMax } = leaseLimits
    const ttlMs = durationOf(input, 'ttl', ttlMsMin, ttlMsMax) ?? ttlMsDefault
    const waitMs = durationOf(input, 'wait', 0, waitMsMax)
    return withDatabase(input, shell, async nodes => {
      const lock = await acquire(await nodes.connected(nodes.timeoutMs), name, ttlMs, waitMs, shell.signal)
      if (lock === null) {
        shell.stderr.write(`error: the lock ${JSON.stringify(name)} is taken, so the command was not run\n`)
        return exitCodes.tryAgain
      }
      try {
        return await runHolding(lock, command, ttlMs * graceShare, shell)
      } finally {
        await lock
          .release()
          .catch(({ message }) =>
            shell.stderr.write(`warning: the lock stays taken until it expires: ${message}\n`),
          )
      }
    })
  },
}

function durationOf({ options }: Input, option: string, msMin: number, msMax: number): number | null {
  if (options[option] === undefined) return null
  const text = String(options[option])
  const ms = text === '0' ? 0 : parseDuration(text)
  if (ms !== undefined && ms >= msMin && ms <= msMax) return ms
  const range = `${formatDuration(msMin)} to ${formatDuration(msMax)}`
  throw new UsageError([`--${option}: ${JSON.stringify(text)} is not a duration from ${range}, such as 30s`])
}

/** Returns null if the lock is still taken after `waitMs`. */
async function acquire(
  client: Client<Buffer>,
  name: string,
  ttl: number,
  waitMs: number | null,
  signal: AbortSignal,
): Promise<Lock | null> {
  // The first attempt has no time limit of its own, so that even a short wait gets a free lock.
  const lock = await client.tryLock(name, { ttl, signal })
  if (lock !== null || waitMs === 0) return lock
  const late = waitMs === null ? null : AbortSignal.timeout(Math.ceil(waitMs))
  try {
    return await client.lock(name, { ttl, signal: late === null ? signal : AbortSignal.any([signal, late]) })
  } catch (error) {
    if (late?.aborted === true && !signal.aborted) return null
    throw error
  }
}

/** Returns the exit status. A signal is passed on, and the lock is held until the command has ended. */
async function runHolding(
  lock: Lock,
  command: readonly string[],
  graceMs: number,
  shell: Shell,
): Promise<number> {
  if (shell.signal.aborted) throw interrupted(shell.signal)
  lock.signal.throwIfAborted()
  // Ctrl-Z does not reach the command's own process group, so it would stop only this process, which renews the lock. The handler must
  // exist before the command starts.
  const suspend = () => {
    child.signal(SIGSTOP)
    process.kill(process.pid, SIGSTOP)
    if (lock.isHeld) child.signal(SIGCONT)
  }
  if (hasOwnGroup(shell)) process.on('SIGTSTP', suspend)
  const child = new Child(command, { ROUNDHOUSE_LOCK_TOKEN: String(lock.token) }, shell)
  const passSignal = () => {
    const number = interrupted(shell.signal).exitCode - 128
    // The terminal has already sent Ctrl-C to the whole process group.
    if (hasOwnGroup(shell) || number !== SIGINT) child.signal(number)
  }
  let killTimer: NodeJS.Timeout | undefined
  const stop = () => {
    child.signal(SIGTERM)
    killTimer = setTimeout(() => child.signal(SIGKILL), graceMs)
  }
  shell.signal.addEventListener('abort', passSignal)
  lock.signal.addEventListener('abort', stop)
  const status = await child.ended
  const { isHeld } = lock
  shell.signal.removeEventListener('abort', passSignal)
  lock.signal.removeEventListener('abort', stop)
  process.off('SIGTSTP', suspend)
  clearTimeout(killTimer)
  // A signal may have ended a script but not its children, which would continue beside the next holder.
  await child.close(!isHeld || shell.signal.aborted)
  if (isHeld) return status
  shell.stderr.write(`error: ${(lock.signal.reason as Error).message}; the command was stopped\n`)
  return exitCodes.tryAgain
}
