/**
 * A family is one decoder and a way to fuzz it. Each of many bad inputs must yield a value or a documented error.
 * Anything else is a finding: another exception, an input that takes too long, an allocation for an unchecked length,
 * or a memory leak.
 */
import { performance } from 'node:perf_hooks'
import { setFlagsFromString } from 'node:v8'
import { runInNewContext } from 'node:vm'
import { type ErrorCode, isError } from '../../src/base/errors.ts'
import { Prng } from '../../src/base/lib/prng.ts'
import type { Heartbeat } from './watchdog.ts'

export type Outcome = 'taken' | 'rejected'

export interface Family {
  readonly name: string
  /** Describes the errors that it may throw, for the results table. */
  readonly rejects: string
  /**
   * The fraction of the requested inputs to run: 1 for a decoder that takes microseconds, less for a whole recovery.
   */
  readonly share: number
  /** Whether an input depends on the state that earlier ones left, so that it cannot be run alone. */
  readonly isStateful?: boolean
  /** A known bug that is not fixed yet. Findings are expected, and the family runs only if it is named. */
  readonly awaits?: string
  /** Opens a trial, which draws its inputs from `random` and throws on anything but a value or a documented error. */
  open(random: Prng): Promise<Trial>
}

export interface Trial {
  /** Tries one input. */
  run(random: Prng): Outcome | Promise<Outcome>
  /** Releases resources, and throws if the inputs together broke an invariant. */
  close?(): void | Promise<void>
}

export const limits = {
  /**
   * The limit for one input, as the best of three tries. Retries are measured in CPU time, because a busy machine and
   * the garbage collector are not the decoder's fault. The watchdog catches inputs that block without computing.
   */
  inputMsMax: 250,
  /** The growth of the process's peak size within a family. */
  peakBytesMax: 256 * 1024 * 1024,
  /** The growth of retained memory after a family, while its trial is still open. */
  heldBytesMax: 24 * 1024 * 1024,
  /** The number of findings that are reported per family. */
  findingsMax: 5,
} as const

export interface FuzzStats {
  readonly family: string
  readonly inputs: number
  readonly taken: number
  readonly rejected: number
  readonly seconds: number
  readonly slowestMs: number
  readonly peakBytes: number
  readonly heldBytes: number
  /** Each finding names its seed, family and number. `--seed S --family F --only N` reproduces it. */
  readonly findings: readonly string[]
}

setFlagsFromString('--expose-gc')
const collect = runInNewContext('gc') as () => void

function heldBytes(): number {
  collect()
  // Another thread frees the dead buffers, and the next collection waits for it.
  collect()
  const { heapUsed, external } = process.memoryUsage()
  return heapUsed + external
}

const peakBytes = () => process.resourceUsage().maxRSS * 1024

/** Each input has its own generator, so that it can be run alone. */
function randomOf(seed: number, family: string, number: number): Prng {
  let hash = seed >>> 0
  for (let i = 0; i < family.length; i++) hash = Math.imul(hash ^ family.charCodeAt(i), 0x01000193) >>> 0
  return new Prng((hash ^ Math.imul(number + 1, 0x9e3779b1)) >>> 0)
}

export interface RunOptions {
  readonly seed: number
  readonly inputs: number
  /** Runs only the input with this number. */
  readonly only?: number
  readonly heartbeat?: Heartbeat
}

export async function runFamily(family: Family, options: RunOptions): Promise<FuzzStats> {
  const { seed, heartbeat, only } = options
  const count = Math.max(1, Math.ceil(options.inputs * family.share))
  const from = only ?? 0
  const to = only === undefined ? count : only + 1
  const findings: string[] = []
  const counts = { taken: 0, rejected: 0 }
  let slowestMs = 0
  heartbeat?.beat(family.name, 0)
  const trial = await family.open(new Prng(seed))
  const attempt = async (number: number): Promise<number> => {
    heartbeat?.beat(family.name, number)
    const startedMs = performance.now()
    const outcome = trial.run(randomOf(seed, family.name, number))
    counts[outcome instanceof Promise ? await outcome : outcome]++
    return performance.now() - startedMs
  }
  const note = (number: number, description: string) => {
    if (findings.length < limits.findingsMax)
      findings.push(
        family.isStateful === true
          ? `--seed ${seed} --family ${family.name}, the ${number + 1}. input: ${description}`
          : `--seed ${seed} --family ${family.name} --only ${number}: ${description}`,
      )
  }
  // If enough inputs follow, the first ones are not measured, because they pay for compilation and caches.
  const measuredFrom = from + 200 < to ? from + 200 : from
  let heldFrom = 0
  let peakFrom = 0
  const startedMs = performance.now()
  for (let number = from; number < to; number++) {
    if (number === measuredFrom) {
      heldFrom = heldBytes()
      peakFrom = peakBytes()
    }
    try {
      let ms = await attempt(number)
      for (let tries = 1; ms > limits.inputMsMax && tries < 3; tries++) {
        const before = { ...counts }
        const from = process.cpuUsage()
        const wallMs = await attempt(number)
        const { user, system } = process.cpuUsage(from)
        ms = Math.min(ms, wallMs, (user + system) / 1000)
        Object.assign(counts, before)
      }
      if (ms > limits.inputMsMax)
        note(number, `took ${ms.toFixed(0)} ms, at most ${limits.inputMsMax} are due`)
      slowestMs = Math.max(slowestMs, ms)
    } catch (error) {
      note(number, error instanceof Error ? (error.stack ?? error.message) : String(error))
    }
  }
  const seconds = (performance.now() - startedMs) / 1000
  const peak = peakBytes() - peakFrom
  const held = heldBytes() - heldFrom
  if (peak > limits.peakBytesMax) note(from, `the process grew by ${peak} bytes`)
  if (held > limits.heldBytesMax) note(from, `${held} bytes are held after the last input`)
  try {
    await trial.close?.()
  } catch (error) {
    note(from, error instanceof Error ? (error.stack ?? error.message) : String(error))
  }
  return {
    family: family.name,
    inputs: to - from,
    ...counts,
    seconds,
    slowestMs,
    peakBytes: peak,
    heldBytes: held,
    findings,
  }
}

/** Runs a decoder that returns a value or throws one of `codes`. */
export function decodes(codes: readonly ErrorCode[], decode: () => unknown): Outcome {
  try {
    decode()
    return 'taken'
  } catch (error) {
    if (isError(error) && codes.includes(error.code)) return 'rejected'
    throw error
  }
}

/** Like `decodes`, for asynchronous work. */
export async function settles(codes: readonly ErrorCode[], work: Promise<unknown>): Promise<Outcome> {
  try {
    await work
    return 'taken'
  } catch (error) {
    if (isError(error) && codes.includes(error.code)) return 'rejected'
    throw error
  }
}
