/** The interface of a case's load, and the bulk sender that fills and cleans up data around it. */
import { RoundhouseError } from '../../base/errors.ts'
import type { LogClient } from '../../base/gen/log/v1/log.ts'
import type { StartOperation } from './drive.ts'
import type { BenchProgress } from './ports.ts'
import type { Router } from './router.ts'

type Connections = Pick<Router<LogClient>, 'snapshot' | 'close'>

export interface Load {
  /** Operations in progress are identified by their slots. */
  readonly start: StartOperation
  /** The routers that send the load. The first one also samples the nodes' costs. */
  readonly routers: readonly [Connections, ...Connections[]]
  /** Stops background activity. It is called before the routers are closed. */
  end?(): void
}

/** Number of requests in flight during a bulk send. */
const inFlight = 16

export interface Sending<Part> {
  readonly phase: 'fill' | 'clean-up'
  readonly label: string
  /** The total size of all parts. Each part is one request. */
  readonly total: number
  readonly parts: Iterable<Part>
  readonly sizeOf: (part: Part) => number
  readonly send: (part: Part, slot: number, respond: (failure: string | null) => void) => void
  readonly onProgress: (progress: BenchProgress) => void
  readonly signal: AbortSignal
}

/** Throws BENCH if a request fails, unless the signal has aborted. */
export async function sendAll<Part>(sending: Sending<Part>): Promise<void> {
  const { phase, label, total, sizeOf, send, onProgress, signal } = sending
  const startedMs = performance.now()
  const parts = sending.parts[Symbol.iterator]()
  let done = 0
  const work = async (slot: number) => {
    while (!signal.aborted) {
      const next = parts.next()
      if (next.done === true) return
      const failure = await new Promise<string | null>(resolve => send(next.value, slot, resolve))
      if (failure !== null) {
        if (signal.aborted) return
        throw new RoundhouseError('BENCH', { phase, why: failure })
      }
      done += sizeOf(next.value)
      const operationsPerSecond = (done * 1_000) / (performance.now() - startedMs)
      onProgress({ phase, label, done: done / total, operationsPerSecond })
    }
  }
  await Promise.all(Array.from({ length: inFlight }, (_, slot) => work(slot)))
}
