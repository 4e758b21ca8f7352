/** `npm run cost`: what an operation costs, in counts that do not depend on the speed or the load of the machine. */
import { availableParallelism } from 'node:os'
import { join, resolve } from 'node:path'
import { parseCommandLine, usage } from '../command-line.ts'
import { compileMeter } from './compile.ts'
import { type CostMetrics, metricNames, platform, readRecording, risesOf, writeRecording } from './figures.ts'
import type { Profile } from './profiles.ts'
import { measure, type Result } from './run.ts'
import { workloads } from './workloads.ts'

const runsMax = 4

const help = `Usage: npm run cost -- [options]

Runs workloads on three or nine nodes in one process and prints their cost per operation beside the figures in
test/cost/figures.json. Counting instructions needs valgrind and gcc, and takes about three minutes per workload.

  --only NAME[,NAME]     run only these workloads
  --instructions WHICH   count the instructions of all workloads (default), of none, or of the named one
  --profile WHAT         list the functions with the most instructions, allocations or survivors (allocations that
                         outlive the young generation)
  --top N                length of that list (40)
  --check                exit with status 1 if a figure has risen by more than 3% in each of ${runsMax} runs
  --record WHY           store the figures, with the reason for their change
  --checkout DIRECTORY   measure another built checkout, such as a release
  --jobs N               number of workloads at a time (default: one per core)
  -h, --help

Workloads:
${Object.entries(workloads)
  .map(([name, { operation }]) => `  ${name.padEnd(22)} ${operation}`)
  .join('\n')}`

const values = parseCommandLine(help, {
  only: { type: 'string' },
  instructions: { type: 'string', default: 'all' },
  profile: { type: 'string' },
  top: { type: 'string', default: '40' },
  check: { type: 'boolean', default: false },
  record: { type: 'string' },
  checkout: { type: 'string', default: join(import.meta.dirname, '../..') },
  jobs: { type: 'string', default: String(availableParallelism()) },
})
const { instructions } = values
const names = values.only?.split(',') ?? Object.keys(workloads)
for (const name of names) if (!Object.hasOwn(workloads, name)) usage(`--only: there is no workload ${name}`)
const profile =
  values.profile === undefined
    ? null
    : ((['instructions', 'allocations', 'survivors'] as const).find(each => each === values.profile) ??
      usage('--profile: expected instructions, allocations or survivors'))
if (!['all', 'none', ...Object.keys(workloads)].includes(instructions))
  usage('--instructions: expected all, none or the name of a workload')
if (!(Number(values.jobs) >= 1)) usage('--jobs: expected a positive integer')
if (profile !== null && (values.check || values.record !== undefined))
  usage('--profile changes the figures, so it cannot be combined with --check or --record')

for (const signal of ['SIGINT', 'SIGTERM'] as const) process.on(signal, () => process.exit(130))
const countsInstructions = (name: string) =>
  profile === null ? instructions === 'all' || instructions === name : profile === 'instructions'
const recording = readRecording()
const options = { program: await compileMeter(), checkout: resolve(values.checkout), profile }
const results = new Map<string, Result>()
// The slow ones start first.
const queue = [...names].sort((a, b) => Number(countsInstructions(b)) - Number(countsInstructions(a)))

console.log(`| workload | ${metricNames.join(' | ')} |\n|---|${'--:|'.repeat(metricNames.length)}`)
await Promise.all(
  Array.from({ length: Number(values.jobs) }, async () => {
    for (let name = queue.shift(); name !== undefined; name = queue.shift()) {
      const result = await measureReliably(name)
      results.set(name, result)
      console.log(row(name, result.metrics))
    }
  }),
)
if (profile !== null) for (const name of names) console.log(listOf(name, results.get(name)!.profile))

if (values.record !== undefined) {
  const earlier = recording.platform === platform ? recording.workloads : {}
  const merged = Object.keys(workloads).map(name => [
    name,
    { ...earlier[name], ...results.get(name)?.metrics },
  ])
  writeRecording({ why: values.record, platform, workloads: Object.fromEntries(merged) })
} else if (values.check) {
  if (recording.platform !== platform)
    console.log(`\nInstructions and bytes are not checked: they were recorded with ${recording.platform}.`)
  const rises = names.flatMap(name => risesOf(name, results.get(name)!.metrics, recording))
  if (rises.length > 0) {
    console.log(`\n${rises.join('\n')}\nLower them, or record them with --record WHY in the same commit.`)
    process.exit(1)
  }
}

/** A whole run sometimes allocates more, probably because V8 inlines differently. A rise in the code shows in every run. */
async function measureReliably(name: string): Promise<Result> {
  for (let run = 1; ; run++) {
    const result = await measure(name, { ...options, countsInstructions: countsInstructions(name) })
    if (!values.check || run === runsMax || risesOf(name, result.metrics, recording).length === 0)
      return result
  }
}

function row(name: string, metrics: CostMetrics): string {
  const cells = metricNames.map(metric => {
    const [now, before] = [metrics[metric], recording.workloads[name]?.[metric]]
    if (now === undefined) return ''
    const text = now.toLocaleString('en-US', { maximumSignificantDigits: 4 })
    return before ? `${text} (${(now / before).toFixed(3)})` : text
  })
  return `| ${name} | ${cells.join(' | ')} |`
}

function listOf(name: string, costs: Profile): string {
  const top = Object.entries(costs)
    .sort(([, a], [, b]) => b - a)
    .slice(0, Number(values.top))
  const lines = top.map(
    ([where, cost]) => `${Math.round(cost).toLocaleString('en-US').padStart(12)}  ${where}`,
  )
  return `\n${profile} per operation of ${name}:\n${lines.join('\n')}`
}
