/**
 * `npm run sim -- --seed 7`, `--seeds 500 [--from 1]` or `--minutes 10` runs seeds, prints each result, and exits with
 * status 1 if one failed. A failure includes the command that reproduces it with the fewest faults found. A long
 * campaign also fails if it never reached one of the states in `sometimes.ts`. `--jobs N` spreads the seeds over N
 * processes, by default one per CPU. A seed produces the same run wherever it runs.
 */
import { execFileSync, fork } from 'node:child_process'
import { once } from 'node:events'
import { availableParallelism } from 'node:os'
import type { Logger } from '../../src/base/lib/logger.ts'
import { parseCommandLine, usage } from '../command-line.ts'
import { drawLimits, type LimitValues, smallestLimits } from '../support/limits/shrink.ts'
import { type RunOptions, type RunResult, runSeed } from './campaign.ts'
import { engineFlags } from './engine-flags.ts'
import { drawMix, isDoublingSeed, seedsPerDoubling } from './mix.ts'
import { shrink } from './shrink.ts'
import type { SimCluster } from './sim-cluster.ts'
import { sometimes } from './sometimes.ts'
import { type FaultKind, faultKinds, isTransactionSeed, seedsPerTransactionRun } from './swarm.ts'

/** A campaign with fewer seeds need not reach every state. */
const seedsForFullCoverage = 300
/** These states are so rare that they need more seeds. */
const rareStates: readonly string[] = [
  'changeOverwritten',
  'jointFinishedByAnother',
  'leaderReturned',
  'snapshotPullFailed',
]
const seedsForRareStates = 1_000

const kindsPerLine = 6
const kindLines = Array.from(
  { length: Math.ceil(faultKinds.length / kindsPerLine) },
  (_, i) => `                       ${faultKinds.slice(i * kindsPerLine, (i + 1) * kindsPerLine).join(' ')}`,
).join('\n')
const help = `Usage: npm run sim -- [options]

Simulates one cluster per seed, including its disks, network, clocks, clients and faults. Exits with status 1 if a seed
violates an invariant, or if a campaign of ${seedsForFullCoverage} seeds or more never reaches a required state.

  --seed N             run only this seed
  --seeds N            number of seeds (default 20)
  --from N             first seed (default 1)
  --minutes N          run for this long instead of a number of seeds
  --jobs N             number of processes (default: one per core)
  --transactions       run only the seeds about transactions across shards (9, 17, 25, …)
  --doublings          run only the seeds that double the shards (13, 18, 23, …)
  --only KIND[,KIND]   inject only these kinds of faults:
${kindLines}
  --faults ID[,ID]     inject only these faults of one seed, or "none"
  --limits NAME=N[,…]  shrink only these limits, or "none", or "all" to their minimums
  --chaos MS           period in which faults start (default: chosen by the seed)
  --verbose            print all node logs, with simulated timestamps
  --brief              print only failing seeds and the totals
  --no-shrink          do not search for the smallest failing set of faults and limits
  -h, --help`

const values = parseCommandLine(help, {
  seed: { type: 'string' },
  seeds: { type: 'string', default: '20' },
  minutes: { type: 'string' },
  from: { type: 'string', default: '1' },
  faults: { type: 'string' },
  limits: { type: 'string' },
  only: { type: 'string' },
  chaos: { type: 'string' },
  verbose: { type: 'boolean', default: false },
  brief: { type: 'boolean', default: false },
  transactions: { type: 'boolean', default: false },
  doublings: { type: 'boolean', default: false },
  shrink: { type: 'boolean', default: true },
  jobs: { type: 'string' },
  /** Marks a job, which gets its seeds from the parent process. */
  job: { type: 'boolean', default: false },
})
for (const name of ['seed', 'seeds', 'from', 'jobs', 'chaos', 'minutes'] as const) {
  const given = values[name]
  const min = name === 'jobs' ? 1 : 0
  if (
    given === undefined ||
    (Number(given) >= min && (name === 'minutes' || Number.isSafeInteger(Number(given))))
  )
    continue
  usage(`--${name} ${given}: expected an integer of at least ${min}`)
}
const outsider = values.only?.split(',').find(kind => !faultKinds.some(each => each === kind))
if (outsider !== undefined) usage(`--only ${outsider}: accepted are ${faultKinds.join(', ')}`)

const givenLimits = values.limits === undefined ? null : parseLimits(values.limits)

function parseLimits(text: string): LimitValues {
  const smallest = smallestLimits()
  if (text === 'all' || text === 'none') return text === 'all' ? smallest : new Map()
  return new Map(
    text.split(',').map(pair => {
      const [, name = '', value] = /^(.+)=(\d+)$/.exec(pair) ?? []
      if (!smallest.has(name))
        usage(`--limits ${pair}: expected NAME=N with one of\n${[...smallest.keys()].join('\n')}`)
      return [name, Number(value)]
    }),
  )
}

const logs =
  (cluster: SimCluster) =>
  (node: string): Logger => {
    const write = (level: string) => (message: string, fields?: object) => {
      const facts = { ...fields } as { error?: unknown }
      if (facts.error instanceof Error) facts.error = facts.error.stack
      process.stdout.write(
        `${cluster.world.nowMs.toFixed(1)} ${node} ${level} ${message} ${JSON.stringify(facts)}\n`,
      )
    }
    const logger: Logger = {
      debug: write('debug'),
      info: write('info'),
      warn: write('warn'),
      error: write('error'),
      child: () => logger,
    }
    return logger
  }

function commit(): string {
  try {
    return execFileSync('git', ['rev-parse', '--short', 'HEAD'], {
      encoding: 'utf8',
      stdio: ['ignore', 'pipe', 'ignore'],
    }).trim()
  } catch {
    return 'unknown'
  }
}

function add(sums: Record<string, number>, more: Readonly<Record<string, number>>): void {
  for (const [name, count] of Object.entries(more)) sums[name] = (sums[name] ?? 0) + count
}

async function report(options: RunOptions, result: RunResult): Promise<void> {
  const { seed, violations, swarm } = result
  for (const violation of violations) console.log(`  VIOLATION ${violation}`)
  console.log(
    `  at commit ${commit()}; parameters: ${JSON.stringify({ ...swarm, mix: drawMix(seed), faults: swarm.faults.length })}`,
  )
  const all = {
    limits: options.limits ?? drawLimits(seed),
    faults: swarm.faults.filter(({ id }) => options.faults?.includes(id) ?? true),
  }
  const { limits, faults } =
    values.shrink && options.faults === undefined ? await shrink(options, result, all) : all
  for (const { id, kind, atMs, forMs, pick, amount } of faults)
    console.log(`  fault ${id} ${kind} at ${atMs} for ${Math.round(forMs)} ms, ${pick} ${amount.toFixed(3)}`)
  const chaos = options.chaosMs === undefined ? '' : ` --chaos ${options.chaosMs}`
  const pairs = [...limits].map(pair => pair.join('=')).join(',') || 'none'
  const fewerLimits = limits.size < all.limits.size ? pairs : values.limits
  const shrunk = fewerLimits === undefined ? '' : ` --limits ${fewerLimits}`
  console.log(
    `  replay: npm run sim -- --seed ${seed}${chaos}${shrunk} --faults ${faults.map(({ id }) => id).join(',') || 'none'} --verbose`,
  )
}

const stride = values.transactions ? seedsPerTransactionRun : values.doublings ? seedsPerDoubling : 1
const isSelected = values.transactions ? isTransactionSeed : values.doublings ? isDoublingSeed : () => true
const nextSelected = (seed: number): number => (isSelected(seed) ? seed : nextSelected(seed + 1))
const first = Number(values.seed ?? nextSelected(Number(values.from)))
const untilMs =
  values.minutes === undefined ? Number.POSITIVE_INFINITY : Date.now() + Number(values.minutes) * 60_000
const count =
  values.seed !== undefined
    ? 1
    : values.minutes !== undefined
      ? Number.POSITIVE_INFINITY
      : Number(values.seeds)

/** The combined results of the seeds. Jobs send theirs to the parent process. */
interface Summary {
  readonly total: { seeds: number; failed: number; events: number; simulatedMs: number; elections: number }
  readonly faults: Record<string, number>
  readonly workload: Record<string, number>
  readonly seen: Record<string, number>
}

const summary: Summary = {
  total: { seeds: 0, failed: 0, events: 0, simulatedMs: 0, elections: 0 },
  faults: {},
  workload: {},
  seen: {},
}

let seedsTaken = 0
const takeSeed = () => (seedsTaken < count && Date.now() < untilMs ? first + stride * seedsTaken++ : null)

async function askForSeed(): Promise<number | null> {
  process.send!('next')
  const [{ seed }] = await once(process, 'message')
  return seed
}

async function run(seed: number): Promise<void> {
  const options: RunOptions = {
    seed,
    ...(values.verbose ? { logs } : {}),
    ...(givenLimits === null ? {} : { limits: givenLimits }),
    ...(values.chaos === undefined ? {} : { chaosMs: Number(values.chaos) }),
    ...(values.only === undefined ? {} : { only: values.only.split(',') as FaultKind[] }),
    ...(values.faults === undefined ? {} : { faults: values.faults.split(',').map(Number) }),
  }
  const result = await runSeed(options)
  const { hash, events, simulatedMs, violations, elections } = result
  const failed = violations.length > 0 ? 1 : 0
  add(summary.total, { seeds: 1, failed, events, simulatedMs, elections })
  add(summary.faults, result.faults)
  add(summary.workload, { ...result.workload })
  add(summary.seen, Object.fromEntries(result.seen))
  if (!values.brief || failed > 0)
    console.log(
      `seed ${seed} hash ${hash} events ${events} simulated ${simulatedMs} ms ${JSON.stringify({ nodes: result.swarm.nodes, faults: result.faults, workload: result.workload })}`,
    )
  if (failed > 0) await report(options, result)
}

/**
 * Starts a process that takes one seed at a time. A fixed share would leave cores idle, because a seed's number decides its
 * scenarios and so its cost. Rejects if the process exits without sending its summary.
 */
function runJob(): Promise<void> {
  return new Promise((resolve, reject) => {
    const execArgv = [...process.execArgv, ...engineFlags]
    const job = fork(process.argv[1]!, ['--job', ...process.argv.slice(2)], { execArgv })
    let seed: number | null = null
    let hasReported = false
    job.on('message', (message: Summary | 'next') => {
      if (message === 'next') {
        seed = takeSeed()
        job.send({ seed })
        return
      }
      hasReported = true
      for (const name of ['total', 'faults', 'workload', 'seen'] as const) add(summary[name], message[name])
    })
    job.on('error', reject)
    job.on('close', (code, signal) => {
      if (hasReported) resolve()
      else reject(new Error(`the process that ran seed ${seed} exited with ${signal ?? code}`))
    })
  })
}

// Expected errors occur by the thousand, and their stacks cost 5% of a campaign. A single-seed run keeps them.
if (values.seed === undefined) Error.stackTraceLimit = 0
const started = Date.now()
if (values.job) {
  for (let seed = await askForSeed(); seed !== null; seed = await askForSeed()) await run(seed)
  process.send!(summary, () => process.disconnect())
} else {
  const jobs = Math.min(Number(values.jobs ?? availableParallelism()), count)
  // A single job also gets a process, because V8 takes its flags only at the start.
  await (values.seed === undefined ? Promise.all(Array.from({ length: jobs }, runJob)) : run(first))
  conclude()
}

function conclude(): void {
  const { total, faults, workload, seen } = summary
  const seconds = (Date.now() - started) / 1000
  const never = Object.entries(sometimes).filter(([name]) => seen[name] === undefined)
  const faultsInjected = Object.values(faults).reduce((sum, count) => sum + count, 0)
  console.log(`faults ${JSON.stringify(faults)}: ${faultsInjected} of ${Object.keys(faults).length} kinds`)
  console.log(`calls ${JSON.stringify(workload)}`)
  console.log(`seen ${JSON.stringify(seen)}`)
  if (never.length > 0 && values.seed === undefined)
    console.log(`never seen: ${never.map(([name, text]) => `${text} (${name})`).join('; ')}`)
  console.log(
    `${(total.seeds / seconds).toFixed(1)} seeds/s, ${Math.round(total.events / seconds)} events/s, ${(total.simulatedMs / 3_600_000).toFixed(2)} simulated hours, ${total.elections} elections`,
  )
  console.log(`${total.seeds - total.failed} passed, ${total.failed} failed`)
  const isMissed = ([name]: readonly [string, string]) =>
    total.seeds >= (rareStates.includes(name) ? seedsForRareStates : seedsForFullCoverage)
  const isIncomplete = stride === 1 && never.some(isMissed)
  if (isIncomplete) console.log('failed: a campaign of this length must reach every required state')
  process.exitCode = total.failed > 0 || isIncomplete ? 1 : 0
}
