/** A small, steady client, which measures what it notices of an event. */
import { setTimeout as sleep } from 'node:timers/promises'
import { Redis } from 'ioredis'
import { sum } from '../../../../src/base/lib/lists.ts'

export const callEveryMs = 5
const clientKeys = 1_009
const connections = 64
/** The client runs this long before an event, and after it. */
const phaseMs = { before: 500, after: 1_500 }

export type Call = (isWrite: boolean, key: string) => Promise<unknown>

export interface Run {
  readonly p99Ms: number
  readonly worstMs: number
  readonly failed: number
}

/** In Unix milliseconds. */
export interface Wait {
  readonly fromMs: number
  readonly toMs: number
}

/** Sends GET and SET in turn at a fixed rate while `event` runs. A wait counts from the call's scheduled start. */
export async function observe(
  call: Call,
  event: () => Promise<unknown>,
  onWait?: (wait: Wait) => void,
): Promise<Run> {
  const startMs = performance.now()
  const calls: Promise<{ readonly ms: number; readonly failed: number }>[] = []
  const timer = setInterval(() => {
    for (let n = calls.length; startMs + n * callEveryMs < performance.now(); n++) {
      const end = (failed: number) => {
        const ms = performance.now() - startMs - n * callEveryMs
        if (n * callEveryMs >= phaseMs.before) onWait?.({ fromMs: Date.now() - ms, toMs: Date.now() })
        return { ms, failed }
      }
      calls.push(
        call(n % 2 === 1, `small:${(n * 7_919) % clientKeys}`).then(
          () => end(0),
          () => end(1),
        ),
      )
    }
  }, 2)
  try {
    await sleep(phaseMs.before)
    await event()
    await sleep(phaseMs.after)
  } finally {
    clearInterval(timer)
  }
  const ended = (await Promise.all(calls)).slice(phaseMs.before / callEveryMs)
  const waits = ended.map(({ ms }) => ms).sort((a, b) => a - b)
  const failed = sum(ended.map(each => each.failed))
  return { p99Ms: waits[Math.floor(waits.length * 0.99)]!, worstMs: waits.at(-1)!, failed }
}

/** Observes through a pool of Redis connections to one node, which repeat no call. */
export async function observeAt(
  address: string,
  event: () => Promise<unknown>,
  onWait?: (wait: Wait) => void,
): Promise<Run> {
  const all = Array.from(
    { length: connections },
    () => new Redis(`redis://${address}`, { retryStrategy: () => null }),
  )
  let turn = 0
  try {
    await Promise.all(all.map(redis => redis.ping()))
    return await observe(
      (isWrite, key) => {
        const redis = all[turn++ % all.length]!
        return isWrite ? redis.set(key, 'value') : redis.get(key)
      },
      event,
      onWait,
    )
  } finally {
    for (const redis of all) redis.disconnect()
  }
}

const pipelines = { connectionsPerNode: 2, calls: 8, pauseMs: 20 }

/** Pipelines writes of the small client's keys at every address while `run` runs, so that a fault finds some of them locked. */
export async function withPipelines<Result>(
  addresses: readonly string[],
  run: () => Promise<Result>,
): Promise<Result> {
  const options = { retryStrategy: () => null }
  const all = addresses.flatMap(address =>
    Array.from({ length: pipelines.connectionsPerNode }, () =>
      new Redis(`redis://${address}`, options).on('error', () => {}),
    ),
  )
  const keepPipelining = async (redis: Redis) => {
    for (; redis.status !== 'end'; await sleep(pipelines.pauseMs * Math.random())) {
      const keys = Array.from(
        { length: pipelines.calls },
        () => `small:${Math.floor(Math.random() * clientKeys)}`,
      )
      await redis
        .pipeline(keys.map(key => ['set', key, 'value']))
        .exec()
        .catch(() => {})
    }
  }
  for (const redis of all) void keepPipelining(redis)
  try {
    return await run()
  } finally {
    for (const redis of all) redis.disconnect()
  }
}
