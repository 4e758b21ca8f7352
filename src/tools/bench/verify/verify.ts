/**
 * `bench --verify` runs a recorded workload against any cluster and checks it. It injects no faults: to test a kill -9
 * or a network partition, cause one during the run. Its keys have a unique prefix and are deleted at the end.
 *
 *   load → read back through every node → delete the keys → check the history → verdict
 */

import { randomBytes } from 'node:crypto'
import { closeSync, mkdtempSync, openSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { dirname, join } from 'node:path'
import { setTimeout } from 'node:timers/promises'
import { CommandRequest } from '../../../base/gen/clusterpb/cluster.ts'
import { pause } from '../../../base/lib/clock.ts'
import { inParallel } from '../../../base/lib/in-parallel.ts'
import { partsOf } from '../../../base/lib/lists.ts'
import { Prng } from '../../../base/lib/prng.ts'
import { Recorder } from '../linearizability/recorder.ts'
import { windowText } from '../linearizability/window-text.ts'
import { LiveNodes } from '../live-nodes.ts'
import type { BenchProgress, RunVerify, VerifyCluster, VerifyPlan, VerifyResult } from '../ports.ts'
import { readEverything } from './final-reads.ts'
import type { Kind, Outcome } from './ledger.ts'
import { type Verification, verifyHistory } from './verdict.ts'
import { Workload } from './workload.ts'

/** Checking a history of this many calls takes 300 MiB, in addition to the ledger. */
const callsMax = 500_000
const tryMsMax = 15_000
const firstCallMs = 7_000
const checkMsMax = 120_000

const tickMs = 200
/** Keys per DEL, and number of concurrent DELs. */
const clearKeys = 100
const clearConcurrency = 16

export const runVerify: RunVerify = async (plan, cluster, onProgress, signal) => {
  const liveNodes = new LiveNodes(cluster, await cluster.map())
  const prefix = `verify:${randomBytes(4).toString('hex')}:`
  await tryFirst(cluster, liveNodes, prefix)
  const path = plan.historyPath ?? join(mkdtempSync(join(tmpdir(), 'roundhouse-verify-')), 'history.jsonl')
  const isOurs = plan.historyPath === null
  const history = openSync(path, 'w')
  let isWanted = !isOurs
  try {
    const loaded = await load(plan, cluster, liveNodes, prefix, history, onProgress, signal)
    const verification = await verifyHistory(path, loaded.workload.ledger, loaded.finalReads, {
      timeoutMs: checkMsMax,
      onProgress: done => onProgress({ phase: 'check', label, done, operationsPerSecond: null }),
    })
    isWanted ||= verification.verdict !== 'linearizable'
    return resultOf(plan, prefix, loaded, verification, isWanted ? path : null)
  } catch (error) {
    isWanted = true
    throw error
  } finally {
    closeSync(history)
    if (!isWanted) rmSync(dirname(path), { recursive: true, force: true })
  }
}

const label = 'verify'

interface Loaded {
  readonly workload: Workload
  readonly durationS: number
  readonly endedBy: VerifyResult['endedBy']
  readonly finalReads: Awaited<ReturnType<typeof readEverything>>
  readonly nodesRead: readonly string[]
  readonly keysLeft: number
}

async function load(
  plan: VerifyPlan,
  cluster: VerifyCluster,
  liveNodes: LiveNodes,
  prefix: string,
  history: number,
  onProgress: (progress: BenchProgress) => void,
  signal: AbortSignal,
): Promise<Loaded> {
  const startMs = performance.now()
  const now = () => performance.now() - startMs
  const random = new Prng(randomBytes(4).readUInt32LE())
  const store = {
    pick: () => liveNodes.pick(random.next()),
    addresses: () => liveNodes.addresses(),
    run: cluster.run.bind(cluster),
  }
  const recorder = new Recorder({
    model: 'kv',
    about: `bench --verify, ${plan.clients} clients, keys ${prefix}…`,
    now,
    // Each line reaches the operating system before its call is sent, so a killed client leaves a valid history.
    write: line => writeFileSync(history, line),
  })
  const { clients, keys, rate, durationMs } = plan
  const workload = new Workload({
    store,
    recorder,
    random: random.fork(),
    now,
    wall: Date.now,
    prefix,
    clients,
    keys,
    rate,
    callsMax,
    tryMsMax,
    after: setTimeout,
  })
  const meter = new Meter(onProgress)
  const isCleaning = !plan.keepsKeys
  try {
    workload.start()
    const ticks = setInterval(() => meter.tick('load', now() / durationMs, workload.callCount), tickMs)
    try {
      await Promise.race([pause(durationMs, signal), workload.ended])
    } finally {
      clearInterval(ticks)
    }
    const endedBy = workload.isFull ? 'the number of calls' : signal.aborted ? 'signal' : 'time'
    const durationS = now() / 1_000
    await workload.stop()
    await liveNodes.refresh()
    const nodes = liveNodes.nodes()
    const finalReads = await readEverything(workload, nodes, (done, count) =>
      meter.tick('read again', done, count),
    )
    const keysLeft = isCleaning ? await clear(workload, meter) : 0
    return { workload, durationS, endedBy, finalReads, nodesRead: nodes.map(each => each.id), keysLeft }
  } catch (error) {
    if (isCleaning) await clear(workload, meter)
    throw error
  } finally {
    liveNodes.close()
  }
}

/**
 * Tries one write on any node, to detect missing permissions or nodes before the load. Rejects with the last node's
 * error.
 */
async function tryFirst({ run }: VerifyCluster, liveNodes: LiveNodes, prefix: string): Promise<void> {
  const request = CommandRequest.fromPartial({ command: 'DEL', key: `${prefix}first` })
  let last: unknown = new Error('the cluster has no live nodes')
  for (const address of liveNodes.addresses()) {
    try {
      await run(address, request, firstCallMs)
      return
    } catch (error) {
      last = error
    }
  }
  throw last
}

/** Deletes all keys and returns the number that may remain. */
async function clear(workload: Workload, meter: Meter): Promise<number> {
  const keys = [...workload.ledger.keys()]
  let done = 0
  let left = 0
  await inParallel([...partsOf(keys, clearKeys)], clearConcurrency, async part => {
    const result = await workload.caller().write('DEL', part[0]!, part.slice(1), { totalMs: tryMsMax })
    if (result.kind !== 'reply') left += part.length
    done += part.length
    meter.tick('clean-up', done / keys.length, done)
  })
  return left
}

/** Converts running counts to rates for progress reports. */
class Meter {
  private readonly onProgress: (progress: BenchProgress) => void
  private phase: BenchProgress['phase'] = 'load'
  private count = 0
  private rate = 0
  private atMs = performance.now()

  constructor(onProgress: (progress: BenchProgress) => void) {
    this.onProgress = onProgress
  }

  tick(phase: BenchProgress['phase'], done: number, count: number): void {
    const nowMs = performance.now()
    if (phase !== this.phase) Object.assign(this, { phase, count: 0, rate: 0, atMs: nowMs })
    if (nowMs - this.atMs >= tickMs / 2) {
      this.rate = ((count - this.count) * 1_000) / (nowMs - this.atMs)
      this.count = count
      this.atMs = nowMs
    }
    this.onProgress({ phase, label, done: Math.min(1, done), operationsPerSecond: this.rate })
  }
}

function resultOf(
  plan: VerifyPlan,
  prefix: string,
  loaded: Loaded,
  verification: Verification,
  historyPath: string | null,
): VerifyResult {
  const { workload, durationS, endedBy, finalReads, nodesRead, keysLeft } = loaded
  const { ledger } = workload
  const { verdict, operations, keys, window, violations, inconclusiveReasons } = verification
  return {
    verdict,
    prefix,
    durationS,
    endedBy,
    violations,
    inconclusiveReasons,
    nodesRead,
    keysLeft,
    historyPath,
    operations: Object.fromEntries(ledger.counts) as Record<Kind, Record<Outcome, number>>,
    retried: ledger.retried,
    failedAttempts: Object.fromEntries([...ledger.failures].sort(([, a], [, b]) => b - a)),
    longestGapMs: Math.round(workload.longestGapMs),
    longestCallMs: Math.round(workload.longestCallMs),
    found: ledger.verdicts,
    keysRead: finalReads.keys,
    checkedOperations: operations,
    checkedKeys: keys,
    window: window === null ? [] : windowText(window, plan.columns),
  }
}
