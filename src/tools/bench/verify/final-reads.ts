/**
 * After the load, reads every written key through every node. The reads go into the history and are checked against the
 * ledger.
 */
import { inParallel } from '../../../base/lib/in-parallel.ts'
import { recordedRead, shortOf, textOf } from './responses.ts'
import type { Workload } from './workload.ts'

/** Number of concurrent reads. */
const concurrentReadsMax = 32
const attemptMs = 6_000
/** A node that has not responded for this long is skipped. */
const silenceMsMax = 60_000
/** Tolerance for clock differences. An expired key must be gone after this margin. */
const marginMs = 2_000

export interface FinalReads {
  /** Number of keys. Each was read through every node, except as noted in `unreadable`. */
  readonly keys: number
  /** Describes the failed reads. Any entry prevents a `linearizable` verdict. */
  readonly unreadable: readonly string[]
}

export async function readEverything(
  workload: Workload,
  nodes: readonly { readonly id: string; readonly address: string }[],
  onProgress: (done: number, count: number) => void = () => {},
): Promise<FinalReads> {
  const { ledger, settings } = workload
  const { recorder, now, after } = settings
  // Wait until all keys with an expiry have expired.
  const ends = ledger.once.map(({ expiry }) => expiry?.latestMs ?? 0).filter(Number.isFinite)
  const lastMs = ends.reduce((latest, each) => Math.max(latest, each), 0)
  await after(Math.max(0, lastMs + marginMs - now() + 1))
  const unreadable: string[] = []
  const work: ((worker: number) => Promise<void>)[] = []
  for (const { id, address } of nodes) {
    const caller = () => workload.caller(() => address)
    /** The time of the node's last response, or null before the first read. */
    let respondedMs: number | null = null
    let isLeft = false
    /** The deadline counts from the node's last response, so a dead node costs only one timeout in total. */
    const deadline = () => {
      respondedMs ??= now()
      return { totalMs: Math.max(0, respondedMs + silenceMsMax - now()), attemptMs }
    }
    const failed = (key: string, text: string) => {
      if (!isLeft) unreadable.push(`${key} cannot be read through ${id}: ${text}`)
      isLeft = true
    }
    for (const series of ledger.series)
      work.push(async worker => {
        if (isLeft) return
        const { key, kind } = series
        const name = `final.${id}.${worker}`
        const { result, value } = await recordedRead(recorder, name, key, kind, caller(), deadline())
        if (result.kind !== 'reply') {
          failed(key, result.text)
          return
        }
        respondedMs = now()
        ledger.checkFinal(series, value ?? null, id)
      })
    for (const once of ledger.once)
      work.push(async worker => {
        if (isLeft) return
        const name = `final.${id}.${worker}`
        const startedMs = now()
        const result =
          once.expiry === null
            ? (await recordedRead(recorder, name, once.key, 'register', caller(), deadline())).result
            : await caller().read('GET', once.key, [], deadline())
        if (result.kind !== 'reply') {
          failed(once.key, result.text)
          return
        }
        respondedMs = now()
        ledger.checkOnce(once, shortOf(textOf(result.response)), startedMs, now(), marginMs, id)
      })
  }
  let done = 0
  await inParallel(work, concurrentReadsMax, async (read, worker) => {
    await read(worker)
    done += 1
    onProgress(done / work.length, done)
  })
  return { keys: ledger.series.length + ledger.once.length, unreadable }
}
