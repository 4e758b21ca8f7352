/**
 * `npm run mutate` tests the simulator. Each mutation of mutations.ts is compiled into its own simulator, which runs
 * seeds until one fails. A failure counts only if the unmodified source passes the same run. A survivor is a gap in the simulator.
 */
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { parseCommandLine, usage } from '../command-line.ts'
import { compile, root } from '../sim/compile.ts'
import { applyMutation } from './apply.ts'
import { type Mutation, mutations } from './mutations.ts'
import { type Run, runsFor, seedsFor } from './runs.ts'
import { type Failure, firstFailure } from './search.ts'
import { readSeeds, recordRun, sample } from './seeds.ts'
import { mutationsTable } from './table.ts'

const defaultSeeds = 1_000
/**
 * A recorded seed may have caught its mutation by luck, and catches it no more once the simulated events change. So a sample runs
 * few seeds per mutation, and may replace a few that need more.
 */
const sampleLimits = { seedsMax: 30, sparesMax: 2 }
const messageCharsMax = 140

const help = `Usage: npm run mutate -- [options]

Compiles each mutation into its own simulator and runs seeds until one fails, starting with the
seed and the scenario that test/mutate/seeds.json records.

  --list               list the mutations and what each one breaks
  --only NAME[,NAME]   run only these mutations
  --sample N           run N of the mutations that are quick to catch, chosen by --key. Up to ${sampleLimits.sparesMax} that
                       are not caught by ${sampleLimits.seedsMax} seeds are reported and replaced.
  --key TEXT           any text, such as a commit hash
  --seeds N            number of seeds after which a mutation has survived (${defaultSeeds})
  --from N             first seed (1)
  --record             update seeds.json after each verdict
  --resume             skip the mutations that have a recorded seed
  -o, --output json    print one JSON document instead of the table
  -h, --help

Exit status: 0 if all were caught, 1 if one survived or the unmodified source failed, 2 for a usage error.`

interface Verdict {
  readonly name: string
  /** The violation that the simulator reported; null if the mutation survived. */
  readonly caughtBy: string | null
  readonly run: Run | null
  readonly seconds: number
}

const values = parseCommandLine(help, {
  list: { type: 'boolean', default: false },
  only: { type: 'string' },
  sample: { type: 'string' },
  key: { type: 'string', default: '' },
  seeds: { type: 'string', default: String(defaultSeeds) },
  from: { type: 'string', default: '1' },
  record: { type: 'boolean', default: false },
  resume: { type: 'boolean', default: false },
  output: { type: 'string', short: 'o', default: 'table' },
})
if (values.list) {
  console.log(mutationsTable())
  process.exit(0)
}
if (values.output !== 'table' && values.output !== 'json') usage('--output: expected table or json')
const from = positiveInteger('from')
const end = from + positiveInteger('seeds')
const sampleSize = values.sample === undefined ? null : positiveInteger('sample')
if (sampleSize !== null && values.record) usage('--record: a sample runs too few seeds to be recorded')
const hints = readSeeds()
const selected = select()
// Fail now, not hours into the run, if a mutation no longer fits the source.
for (const mutation of selected) applyMutation(mutation, readFileSync(join(root, mutation.file), 'utf8'))

for (const signal of ['SIGINT', 'SIGTERM'] as const) process.on(signal, () => process.exit(130))
const unmodified = await compileSimulator(null)
/** The result of each run of the unmodified source. */
const controls = new Map<Run, Failure | null>()

const verdicts: Verdict[] = []
if (values.output === 'table') console.log('| mutation | caught by | run | s |\n|---|---|---|---:|')
let caught = 0
for (const mutation of selected) {
  if (caught === sampleSize) break
  const verdict = await verdictOf(mutation)
  verdicts.push(verdict)
  if (verdict.run !== null) caught++
  if (values.record) recordRun(verdict.name, verdict.run)
  if (values.output === 'table') console.log(row(verdict))
}
const failedControls = [...controls.values()].filter(failure => failure !== null)
if (values.output === 'json') console.log(JSON.stringify({ mutations: verdicts, failedControls }, null, 2))
else {
  console.log(`\n${caught} of ${verdicts.length} caught`)
  for (const { run, message } of failedControls) console.log(`${run} fails without a mutation: ${message}`)
}
process.exit(
  caught === Math.min(sampleSize ?? Infinity, selected.length) && failedControls.length === 0 ? 0 : 1,
)

function compileSimulator(mutation: Mutation | null): Promise<string> {
  const entry = join(import.meta.dirname, 'search-child.ts')
  if (mutation === null) return compile(entry, 'clean')
  const mutated = join(root, mutation.file)
  return compile(entry, 'with-bug', (path, source) =>
    path === mutated ? applyMutation(mutation, source) : source,
  )
}

function positiveInteger(name: 'seeds' | 'from' | 'sample'): number {
  const value = Number(values[name])
  if (!Number.isSafeInteger(value) || value < 1) usage(`--${name}: expected a positive integer`)
  return value
}

function select(): readonly Mutation[] {
  const names = values.only?.split(',')
  const unknown = names?.filter(name => !mutations.some(each => each.name === name)) ?? []
  if (unknown.length > 0) usage(`--only: there is no mutation ${unknown.join(', ')}; see --list`)
  const wanted = mutations
    .filter(({ name }) => names?.includes(name) ?? true)
    .filter(({ name }) => !values.resume || hints[name] === undefined)
  return sampleSize === null ? wanted : sample(wanted, hints, sampleSize + sampleLimits.sparesMax, values.key)
}

/** Returns the first of the runs that fails only with the mutation. */
async function search(program: string, runs: readonly Run[]): Promise<Failure | null> {
  const failure = await firstFailure(program, runs)
  if (failure === null) return null
  const { run } = failure
  if (!controls.has(run)) controls.set(run, await firstFailure(unmodified, [run]))
  return controls.get(run) === null ? failure : search(program, runs.slice(runs.indexOf(run) + 1))
}

async function verdictOf(mutation: Mutation): Promise<Verdict> {
  const startMs = performance.now()
  const program = await compileSimulator(mutation)
  const seeds = seedsFor(mutation, from, end).slice(
    0,
    sampleSize === null ? undefined : sampleLimits.seedsMax,
  )
  const failure = await search(program, runsFor(hints[mutation.name], seeds))
  return {
    name: mutation.name,
    caughtBy: failure?.message ?? null,
    run: failure?.run ?? null,
    seconds: Math.round((performance.now() - startMs) / 1000),
  }
}

function row({ name, caughtBy, run, seconds }: Verdict): string {
  const text =
    caughtBy ??
    (sampleSize === null
      ? `**survived** seeds ${from} to ${end - 1}`
      : `**not caught** by ${sampleLimits.seedsMax} seeds; search further with --only`)
  const short = text.length > messageCharsMax ? `${text.slice(0, messageCharsMax - 1)}…` : text
  return `| ${name} | ${short.replaceAll('|', '\\|')} | ${run ?? ''} | ${seconds} |`
}
