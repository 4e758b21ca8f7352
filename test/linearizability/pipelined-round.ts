/**
 * One round of pipelining clients, for the simulator and for real nodes: a few connections send random reads and writes of a few new
 * keys at the same time, and a last one reads them all. The history must keep the order of each connection (connection-order.ts).
 */
import type { Random } from '../../src/base/lib/prng.ts'
import { kvModel } from '../../src/tools/bench/linearizability/kv-model.ts'
import { callText, type Operation, type Value } from '../../src/tools/bench/linearizability/operation.ts'
import { checkOrder, type OrderVerdict } from './connection-order.ts'

export interface PipelinedCall {
  readonly f: 'get' | 'set' | 'incr'
  readonly key: string
  readonly args: readonly string[]
}

export type PipelinedOutcome =
  | { readonly kind: 'done'; readonly result: Value }
  | { readonly kind: 'rejected' }
  /** It has failed, so it has no position, but it may take effect. */
  | { readonly kind: 'unknown' }
  /** Its connection has ended first. It takes effect in its position, or no later call does. */
  | { readonly kind: 'interrupted' }

/** Sends calls without waiting for their replies. The promises always resolve. */
export type Pipelining = (calls: readonly PipelinedCall[]) => readonly Promise<PipelinedOutcome>[]

export interface RoundResult {
  readonly verdict: OrderVerdict
  readonly outcomes: readonly PipelinedOutcome['kind'][]
  /** Null unless the verdict is `not-ordered`. */
  readonly violation: string | null
}

/** Each write of unknown outcome can double the search. */
const roundLimits = { keys: 3, pipelinesMax: 3, callsMax: 6 }

/** `name` must be new. `reader` is used when all other connections have ended. */
export async function runRound(
  name: string,
  random: Random,
  connections: readonly Pipelining[],
  reader: Pipelining,
): Promise<RoundResult> {
  const keys = Array.from({ length: roundLimits.keys }, (_, i) => `${name}:${i}`)
  const history: Operation[] = []
  const outcomes: PipelinedOutcome['kind'][] = []
  let [events, values] = [0, 0]
  const draw = (): PipelinedCall => {
    const f = (['get', 'get', 'incr', 'incr', 'set'] as const)[random.below(5)]!
    // The values are far apart, so a result tells which write it follows.
    return { f, key: keys[random.below(keys.length)]!, args: f === 'set' ? [`${++values}000`] : [] }
  }
  /** Resolves with whether all calls have succeeded. */
  const send = async (connection: Pipelining, own: string, calls: readonly PipelinedCall[]) => {
    const firstAt = events + 1
    events += calls.length
    const ends = connection(calls).map(async (ending, i) => {
      const outcome = await ending
      const [call, calledAt, { kind }] = [calls[i]!, firstAt + i, outcome]
      outcomes.push(kind)
      if (kind === 'rejected' || (kind !== 'done' && call.f === 'get')) return false
      history.push({
        ...call,
        process: kind === 'unknown' ? `${own}/${calledAt}` : own,
        result: outcome.kind === 'done' && call.f !== 'set' ? outcome.result : undefined,
        calledAt,
        returnedAt: kind === 'done' ? ++events : Number.POSITIVE_INFINITY,
        calledMs: null,
        returnedMs: null,
      })
      return kind === 'done'
    })
    return (await Promise.all(ends)).every(Boolean)
  }
  await Promise.all(
    connections.map(async (connection, i) => {
      for (let left = 1 + random.below(roundLimits.pipelinesMax); left > 0; left--) {
        const calls = Array.from({ length: 2 + random.below(roundLimits.callsMax - 1) }, draw)
        if (!(await send(connection, `c${i}`, calls))) return
      }
    }),
  )
  await send(
    reader,
    'reader',
    keys.map(key => ({ f: 'get', key, args: [] })),
  )
  const verdict = checkOrder(history, kvModel(null))
  return { verdict, outcomes, violation: verdict === 'not-ordered' ? violationOf(name, history) : null }
}

function violationOf(name: string, history: readonly Operation[]): string {
  const lines = history
    .toSorted((a, b) => a.calledAt - b.calledAt)
    .map(
      each =>
        `    ${each.process} ${each.key} ${callText(each)} → ${each.result} [${each.calledAt}, ${each.returnedAt}]`,
    )
  return `no order of ${name} keeps that of each connection:\n${lines.join('\n')}`
}

/** Returns the call as a Redis command. Some writes are scripts, and some of those do not declare their key. */
export function wordsOf({ f, key, args }: PipelinedCall, random: Random): string[] {
  const words = [f.toUpperCase(), key, ...args]
  if (f === 'get' || random.next() < 0.85) return words
  return [
    'EVAL',
    'return redis.call(unpack(ARGV))',
    '1',
    random.next() < 0.5 ? key : `${key}-declared`,
    ...words,
  ]
}
