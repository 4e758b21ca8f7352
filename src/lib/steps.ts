import { type Clock, sleep } from './clock.ts'

/** Work that pauses at each `yield`, so that its caller can do something else in between. */
export type Steps<Result> = Generator<void, Result, void>

/** Runs all remaining steps without a pause. */
export function runToEnd<Result>(steps: Steps<Result>): Result {
  for (;;) {
    const step = steps.next()
    if (step.done === true) return step.value
  }
}

/** Runs all remaining steps, and lets the event loop turn between them. */
export async function runWithPauses<Result>(steps: Steps<Result>, clock: Clock): Promise<Result> {
  for (;;) {
    const step = steps.next()
    if (step.done === true) return step.value
    await sleep(clock, 1)
  }
}
