/** The Redis clients of the cold suite. */
import { Latencies } from '../../../../src/tools/bench/latencies.ts'
import type { Latency } from '../../../../src/tools/bench/shared/ports.ts'
import { RedisConnection } from '../../../core/commands/redis/real-redis.ts'

export type Call = () => readonly string[]
/** Returns a number in [0, count). */
export type Distribution = (count: number) => number

export const uniform: Distribution = count => Math.floor(Math.random() * count)

/** Rank r has a probability proportional to about 1 / r. Keys are hashed, so neighboring ranks share no page. */
export const zipfian: Distribution = count => Math.floor((count + 1) ** Math.random()) - 1

export interface Load {
  readonly calls: number
  readonly perSecond: number
  readonly latencyMs: Latency
}

export interface LoadPlan {
  readonly connections: number
  /** The calls in flight on each. */
  readonly depth?: number
  /** The load ends after this time or this many calls. */
  readonly ms?: number
  readonly calls?: number
  /** The calls per second of all connections together. By default, each follows the last response. */
  readonly rate?: number
}

/** Throws if a call fails or finds no value. */
export async function runLoad(port: number, plan: LoadPlan, next: Call, signal: AbortSignal): Promise<Load> {
  const { depth = 1, ms = Number.POSITIVE_INFINITY, calls: callsMax = Number.POSITIVE_INFINITY, rate } = plan
  const connections = await Promise.all(
    Array.from({ length: plan.connections }, () => RedisConnection.open(port)),
  )
  const latencies = new Latencies()
  const startedMs = performance.now()
  let calls = 0
  const drive = async (connection: RedisConnection) => {
    while (calls < callsMax && performance.now() - startedMs < ms) {
      signal.throwIfAborted()
      const earlyMs = rate === undefined ? 0 : startedMs + (1_000 * calls) / rate - performance.now()
      calls++
      if (earlyMs > 0) await new Promise(resolve => setTimeout(resolve, earlyMs))
      const [words, sentMs] = [next(), performance.now()]
      const reply = await connection.call(words)
      if (reply === null || /^-[A-Z]+ /.test(String(reply)))
        throw new Error(`${words[0]} ${words[1]} returned ${reply}`)
      latencies.add(performance.now() - sentMs)
    }
  }
  try {
    await Promise.all(connections.flatMap(each => Array.from({ length: depth }, () => drive(each))))
  } finally {
    for (const each of connections) each.close()
  }
  return {
    calls,
    perSecond: (1_000 * calls) / (performance.now() - startedMs),
    latencyMs: latencies.summary(),
  }
}
