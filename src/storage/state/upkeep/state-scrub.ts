import { spawn } from 'node:child_process'
import { constants, setPriority } from 'node:os'
import { extname } from 'node:path'
import { createInterface } from 'node:readline'
import { fileURLToPath } from 'node:url'
import { nodeReplicasMax } from '../lmdb/map-size.ts'

/**
 * Verifies whole checkpoints, including their records. LMDB trusts its pages and can crash on a corrupt one, so the
 * reading happens in a child process (state-scrub-child.ts). If the child dies, the replica that it was reading is
 * reported as corrupt, and a new child continues with the next. The scrub may run alongside a live store.
 *
 * Each replica is read at full speed in one transaction: rows and digest must be consistent, and a long transaction
 * would block page reuse. The rate limit is enforced by sleeping between replicas.
 */
export interface ScrubOptions {
  readonly directory: string
  readonly replicas: readonly number[]
  readonly replicasMax?: number
  /** The average read rate. Unlimited if absent. */
  readonly bytesPerSecond?: number
  /** Called for each replica as soon as it has been read. */
  readonly onFinding?: (finding: ScrubFinding) => void
  /** Stops the scrub early. The findings so far are returned. */
  readonly signal?: AbortSignal
}

export interface ScrubFinding {
  readonly replica: number
  /** Null if all rows are present and intact. */
  readonly failure: string | null
}

/** Input of the child. */
export interface ScrubTask {
  /** The node's data directory. */
  readonly directory: string
  readonly replicas: readonly number[]
  readonly replicasMax: number
  readonly bytesPerSecond: number | null
}

/** The child prints one JSON line with `start` before it reads a replica, and one with the finding after. */
export type ScrubLine = { readonly start: number } | ScrubFinding

/** If one of these signals ends the child, that is no evidence of damage in the replica that it was reading. */
const operatorSignals = ['SIGHUP', 'SIGINT', 'SIGQUIT', 'SIGTERM', 'SIGUSR2']

export async function scrubState(options: ScrubOptions): Promise<ScrubFinding[]> {
  const findings: ScrubFinding[] = []
  let left = [...options.replicas]
  const aborted = () => options.signal?.aborted === true
  if (aborted()) return findings
  // Run at least once, even without replicas, to check the shared pages.
  do {
    const note = (finding: ScrubFinding) => {
      findings.push(finding)
      options.onFinding?.(finding)
    }
    const outcome = await runChild(options, left, note)
    const done = new Set(findings.map(finding => finding.replica))
    if (aborted()) break
    if (outcome !== null) {
      // A child that dies before its first replica (no memory, no executable) would fail the same way on a retry.
      if (outcome.replica === null)
        throw new Error(`the scrub's process ${outcome.how} before it read anything`)
      note({ replica: outcome.replica, failure: `the process that read it ${outcome.how}` })
      done.add(outcome.replica)
    }
    left = left.filter(replica => !done.has(replica))
  } while (left.length > 0 && !aborted())
  return findings
}

/** Lowers the child's priority, so that serving takes precedence. */
function yieldToOthers(pid: number | undefined): void {
  try {
    if (pid !== undefined) setPriority(pid, constants.priority.PRIORITY_BELOW_NORMAL)
  } catch {
    // The child may have exited, or the system may not support priorities.
  }
}

/** Returns null if the child finished, or else where and how it died. */
async function runChild(
  options: ScrubOptions,
  replicas: readonly number[],
  found: (finding: ScrubFinding) => void,
): Promise<{ replica: number | null; how: string } | null> {
  const extension = extname(import.meta.url)
  const entry = fileURLToPath(new URL(`./state-scrub-child${extension}`, import.meta.url))
  const loader = extension === '.ts' ? ['--import', import.meta.resolve('tsx')] : []
  const { replicasMax = nodeReplicasMax, bytesPerSecond = null } = options
  const { directory } = options
  const task: ScrubTask = { directory, replicas, replicasMax, bytesPerSecond }
  const child = spawn(process.execPath, [...loader, entry, JSON.stringify(task)], {
    stdio: ['ignore', 'pipe', 'ignore'],
  })
  yieldToOthers(child.pid)
  const ended = new Promise<string | null>(resolve => {
    child.once('error', error => resolve(`did not start (${error.message})`))
    child.once('close', (code, signal) => resolve(code === 0 ? null : `exited with ${signal ?? code}`))
  })
  const kill = () => void child.kill('SIGKILL')
  options.signal?.addEventListener('abort', kill, { once: true })
  let at: number | null = null
  for await (const text of createInterface({ input: child.stdout })) {
    const line = JSON.parse(text) as ScrubLine
    if ('start' in line) at = line.start
    else {
      at = null
      found(line)
    }
  }
  const how = await ended
  options.signal?.removeEventListener('abort', kill)
  if (operatorSignals.includes(child.signalCode ?? '')) throw new Error(`the scrub's process ${how}`)
  return how === null ? null : { replica: at, how }
}
