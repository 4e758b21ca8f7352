/**
 * Finds out whether a loop awaits the `close` that waits for that loop. A call from inside the loop looks like any other, and
 * AsyncLocalStorage would slow down every promise of the application. V8's asynchronous stack traces, however, list the functions
 * that await a promise, and cost nothing until they are taken.
 *
 * A trace identifies a function, and not one of its invocations. It ends at a callback, and at a promise that several functions await.
 */
import { Pause } from '../../base/lib/clock.ts'

/** How often a wait checks who awaits it. */
const checkMs = 1_000
const traceFrames = 50

/** A function of the application, identified by the position of its source text. */
export type FunctionId = string

/**
 * Returns the function whose loop has started the calling generator, and any generators in between.
 * Call it before the generator's first `await`.
 */
export function loopFunctions(): FunctionId[] {
  // From the calling generator on, the frame of each generator is followed by that of its built-in `next`.
  const frames = framesAbove(loopFunctions)
  const found: FunctionId[] = []
  for (let at = 2; at < frames.length && frames[at - 1]!.getFunctionName() === 'next'; at += 2)
    found.push(idOf(frames[at]!))
  return found
}

/** Settles like `work`. Until then, it periodically reports the functions that await its result, directly or through others. */
export async function reportingAwaiters(
  work: Promise<void>,
  report: (awaiters: readonly FunctionId[]) => void,
): Promise<void> {
  const pause = new Pause()
  let isSettled = false
  const settle = () => {
    isSettled = true
    pause.wake()
  }
  work.then(settle, settle)
  for (;;) {
    await pause.wait(checkMs)
    if (isSettled) return work
    report(framesAbove(framesAbove).map(idOf))
  }
}

function framesAbove(top: (...args: never[]) => unknown): readonly NodeJS.CallSite[] {
  const { prepareStackTrace, stackTraceLimit } = Error
  const trace: { stack?: unknown } = {}
  // Unlike an assignment, this does not throw if the built-in objects are frozen.
  const configure = (prepare: unknown, limit: number) => {
    Reflect.set(Error, 'prepareStackTrace', prepare)
    Reflect.set(Error, 'stackTraceLimit', limit)
  }
  configure((_: Error, frames: unknown) => frames, traceFrames)
  try {
    Error.captureStackTrace(trace, top)
    return Array.isArray(trace.stack) ? trace.stack : []
  } finally {
    configure(prepareStackTrace, stackTraceLimit)
  }
}

const idOf = (frame: NodeJS.CallSite): FunctionId =>
  `${frame.getFileName()}:${frame.getEnclosingLineNumber()}:${frame.getEnclosingColumnNumber()}`
