/**
 * The program that search.ts starts: it executes the runs in its arguments, until one fails. For each it prints `{"start":"stall 3"}` and
 * then `{"run":"stall 3","failure":null}`, or the first line of the violation. A process that dies between the two has failed too.
 */
import { writeSync } from 'node:fs'
import { Worker } from 'node:worker_threads'
import { runFaults } from '../sim/campaign.ts'
import { scenarios } from '../sim/scenarios.ts'
import { partsOf, type Run } from './runs.ts'

const runs = process.argv.slice(2) as Run[]

/**
 * A run that computes for this long is stuck in a loop. This is CPU time, so that a busy machine cannot fake a catch. The longest runs
 * of the unmodified source take about 100 s on a slow one.
 */
const runCpuSecondsMax = 600
const watchdog = new Worker(
  `const cpuSeconds = () => process.cpuUsage().user / 1e6
  let start = cpuSeconds()
  require('node:worker_threads').parentPort.on('message', () => (start = cpuSeconds()))
  setInterval(() => {
    if (cpuSeconds() - start < ${runCpuSecondsMax}) return
    require('node:fs').writeSync(2, 'Error: still running after ${runCpuSecondsMax} s of CPU time\\n')
    process.kill(process.pid, 'SIGKILL')
  }, 1000)`,
  { eval: true, execArgv: [] },
)
watchdog.unref()

/** Synchronous, so that the line is written before a mutation can crash the process. */
const print = (line: object) => void writeSync(1, `${JSON.stringify(line)}\n`)

/** The error's message and the source file that threw it. */
function summarize(error: unknown): string {
  if (!(error instanceof Error)) return String(error)
  const location = error.stack
    ?.split('\n')
    .find(line => line.includes('/src/') && !line.includes('/src/base/lib/assert'))
  const at = location?.replace(/^.*\/(src\/[^:)]*).*$/, ' ($1)') ?? ''
  return `${error.name}: ${error.message.split('\n')[0]}${at}`
}

async function violationOf(run: Run): Promise<string | null> {
  const { part, seed } = partsOf(run)
  if (part !== 'faults') return scenarios[part].run(seed, new Map())
  return (await runFaults({ seed })).violations[0] ?? null
}

let run: Run | null = null
const fail = (error: unknown) => {
  print({ run, failure: summarize(error) })
  process.exit(0)
}
process.on('uncaughtException', fail)
process.on('unhandledRejection', fail)

for (run of runs) {
  print({ start: run })
  watchdog.postMessage(run)
  const failure = await violationOf(run).then(text => text?.split('\n')[0] ?? null, summarize)
  print({ run, failure })
  if (failure !== null) break
}
process.exit(0)
