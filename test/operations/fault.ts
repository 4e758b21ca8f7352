import { setTimeout as sleep } from 'node:timers/promises'

/** The cluster or a subcommand has broken a promise. */
export class Fault extends Error {
  override readonly name = 'Fault'
  /** Names the promise, without details. A shorter sequence reproduces a fault if it breaks the same one. */
  readonly rule: string

  constructor(rule: string, details: string) {
    super(`${rule}: ${details}`)
    this.rule = rule
  }
}

/** Only ends a wait that would never end, so it must be out of reach for a busy machine. */
export const patienceMs = 60_000
const pollMsMax = 250

/** Repeats `attempt` until it does not throw. */
export async function eventually<Result>(rule: string, attempt: () => Promise<Result>): Promise<Result> {
  const deadline = performance.now() + patienceMs
  for (let pollMs = 5; ; pollMs = Math.min(2 * pollMs, pollMsMax)) {
    try {
      return await attempt()
    } catch (error) {
      if (error instanceof Fault) throw error
      if (performance.now() > deadline) throw new Fault(rule, (error as Error).message)
    }
    await sleep(pollMs)
  }
}

/** Fails the run instead of hanging. It allows for a client's own timeouts, of which several may follow each other. */
export function inTime(rule: string, details: string, work: Promise<void>): Promise<void> {
  return new Promise((resolve, reject) => {
    const timer = setTimeout(() => reject(new Fault(rule, details)), 3 * patienceMs)
    work.then(resolve, reject).finally(() => clearTimeout(timer))
  })
}
