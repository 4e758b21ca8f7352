/**
 * The real CPU time per operation, beside that of another build. Unlike the cost meter, it includes the compiler, garbage
 * collection, checkpoints and the kernel. Every run has a new cluster, because two processes of one build differ too.
 */
import { setTimeout as sleep } from 'node:timers/promises'
import { deferred } from '../../../../src/base/lib/deferred.ts'
import { median } from '../../../../src/tools/bench/against/ratio.ts'
import type { OwnCluster } from '../../../../src/tools/bench/own-cluster.ts'
import type { BenchPlan } from '../../../../src/tools/bench/ports.ts'
import { portOfAddress } from '../../../support/redis-failover.ts'
import { spaceNeeded } from './disk-space.ts'
import { cellText } from './markdown.ts'
import { queueName, whileJobsRun } from './queue-rate.ts'
import { leaderOfQueue } from './queue-stores.ts'
import { type Context, failedOf, measure, type Suite, type Table, withCluster } from './suite.ts'
import { perOperation, threadNamesPreload, type Usage, usageOf } from './thread-times.ts'

export interface Window extends Usage {
  readonly perSecond: number
}

export interface Run {
  readonly part: string
  readonly build: 'current' | 'baseline'
  readonly warmUp: Window
  readonly measured: Window
}

/** The speed of a shared machine can halve within a minute, so the builds take turns of about this length. */
const turnMs = 1_000

type Build = readonly [name: Run['build'], mainPath: string]
/** Lets the load run for this long, and returns the number of operations. */
type Load = (durationMs: number) => Promise<number>
type Started = readonly [build: Run['build'], cluster: OwnCluster, load: Load]
type Part = <Result>(
  context: Context,
  cluster: OwnCluster,
  use: (load: Load) => Promise<Result>,
) => Promise<Result>

function keys(plan: Partial<BenchPlan>): Part {
  return async (context, cluster, use) => {
    const run = async (durationMs: number, hasKeys: boolean) => {
      const changed = { ...plan, warmUpMs: 0, durationMs, keepsKeys: true, hasKeys }
      const [result] = await measure({ ...context, print: () => {} }, cluster, changed)
      if (failedOf(result!) > 0)
        throw new Error(`operations have failed: ${JSON.stringify(result!.failures)}`)
      return result!.operations
    }
    // Writes the keys that a read needs.
    await run(1, false)
    return await use(durationMs => run(durationMs, true))
  }
}

const job: Part = async ({ signal }, cluster, use) => {
  const port = portOfAddress((await leaderOfQueue(cluster, 1, queueName)).address)
  let turn = deferred<void>()
  turn.resolve()
  const observe = async (completed: () => number) => {
    // The clients first connect and send their scripts.
    while (completed() === 0) await sleep(10, null, { signal })
    turn = deferred<void>()
    let counted = completed()
    return await use(async durationMs => {
      turn.resolve()
      await sleep(durationMs, null, { signal })
      turn = deferred<void>()
      // The jobs in flight count toward the next turn.
      const before = counted
      counted = completed()
      return counted - before
    }).finally(() => turn.resolve())
  }
  return await whileJobsRun({ port, db: 1 }, signal, observe, () => turn.promise)
}

const parts: Readonly<Record<string, Part>> = {
  set: keys({ workloads: ['set'] }),
  'pipelined-set': keys({ workloads: ['set'], calls: ['pipelined'], inFlight: [256] }),
  get: keys({ workloads: ['get'] }),
  'pipelined-get': keys({ workloads: ['get'], calls: ['pipelined'], inFlight: [256] }),
  job,
}
export const cpuParts = Object.keys(parts)

export const cpu: Suite = {
  name: 'cpu',
  summary: 'CPU time per SET, GET and BullMQ job, by thread, compared with --baseline',
  spaceNeeded: () => spaceNeeded(6),
  limitMs: 4 * 3_600_000,
  async run(context) {
    const { options, program, print } = context
    const builds: Build[] = [['current', program.at(-1)!]]
    if (options.baselinePath !== null) builds.push(['baseline', options.baselinePath])
    const runs: Run[] = []
    for (let round = 1; round <= options.cpuRounds; round++) {
      // The order alternates, so that starting first favors neither build.
      const ordered = round % 2 === 1 ? builds : builds.toReversed()
      for (const part of options.cpuParts)
        for (const run of await runRound(context, part, ordered)) {
          runs.push(run)
          print(`round ${round}, ${part}, ${run.build}: ${cellText(run.measured.totalUs)} µs per operation`)
        }
    }
    const seconds = (ms: number) => `${cellText(ms / 1_000)} s`
    return {
      tables: cpuTables(runs),
      charts: [],
      notes: [
        `Figures are medians of ${options.cpuRounds} runs of ${seconds(options.cpuMs)}, each on a new cluster after a warm-up of ` +
          `${seconds(options.cpuWarmUpMs)}. A ratio is the median of the rounds' ratios, with their range in parentheses.`,
        'The load is a closed loop with 64 calls, 256 pipelined calls or 100 jobs in flight. The V8 threads compile and collect ' +
          'garbage, and the libuv threads read and write files.',
        `The builds take turns of ${seconds(turnMs)}. A cluster's CPU time includes what it spends between its turns.`,
      ],
      data: runs,
    }
  },
}

/** Starts a cluster of each build, and then measures them in turns. */
async function runRound(
  context: Context,
  part: string,
  [next, ...later]: readonly Build[],
  started: readonly Started[] = [],
): Promise<Run[]> {
  const { options, program } = context
  if (next === undefined) {
    const warmUps = await windowsOf(started, options.cpuWarmUpMs)
    const measured = await windowsOf(started, options.cpuMs)
    return started.map(([build], i) => ({ part, build, warmUp: warmUps[i]!, measured: measured[i]! }))
  }
  const [build, mainPath] = next
  const own = {
    ...context,
    program: [...program.slice(0, -1), ...threadNamesPreload, mainPath],
    print: () => {},
  }
  return await withCluster(own, {}, cluster =>
    parts[part]!(context, cluster, load =>
      runRound(context, part, later, [...started, [build, cluster, load]]),
    ),
  )
}

async function windowsOf(started: readonly Started[], durationMs: number): Promise<Window[]> {
  const sides = started.map(([, cluster, load]) => ({
    cluster,
    load,
    before: usageOf(cluster),
    operations: 0,
  }))
  const turns = Math.ceil(durationMs / turnMs)
  for (let turn = 0; turn < turns; turn++)
    for (const side of sides) side.operations += await side.load(durationMs / turns)
  return sides.map(({ cluster, before, operations }) => {
    if (operations === 0) throw new Error(`no operation has finished in ${durationMs} ms`)
    return {
      ...perOperation(before, usageOf(cluster), operations),
      perSecond: (1_000 * operations) / durationMs,
    }
  })
}

/** `runs` must be in the order of their rounds. */
export function cpuTables(runs: readonly Run[]): Table[] {
  const compare = (part: string, figureOf: (run: Run) => number) => {
    const of = (build: Run['build']) =>
      runs.filter(run => run.part === part && run.build === build).map(figureOf)
    const [current, baseline] = [of('current'), of('baseline')]
    const ratios = baseline.map((value, round) => current[round]! / value).filter(Number.isFinite)
    const [middle, min, max] = [median(ratios), Math.min(...ratios), Math.max(...ratios)].map(each =>
      each?.toFixed(2),
    )
    return [median(current), median(baseline), ratios.length === 0 ? null : `${middle} (${min}–${max})`]
  }
  const names = [...new Set(runs.map(({ part }) => part))]
  const threads = [...new Set(runs.flatMap(({ measured }) => Object.keys(measured.threadsUs)))]
  const head = ['current', 'baseline', 'ratio']
  const details = (part: string) => [
    ...threads
      .map(name => [part, `${name}, µs`, ...compare(part, ({ measured }) => measured.threadsUs[name] ?? 0)])
      .filter(([, , current, baseline]) => current || baseline),
    [part, 'all threads during the warm-up, µs', ...compare(part, ({ warmUp }) => warmUp.totalUs)],
    [part, 'page faults', ...compare(part, ({ measured }) => measured.pageFaults)],
    [part, 'operations per second', ...compare(part, ({ measured }) => measured.perSecond)],
  ]
  return [
    {
      caption: 'CPU time of all three nodes per operation, in µs',
      head: ['operation', ...head],
      rows: names.map(part => [part, ...compare(part, ({ measured }) => measured.totalUs)]),
    },
    {
      caption: 'By thread, per operation',
      head: ['operation', 'measure', ...head],
      rows: names.flatMap(details),
    },
  ]
}
