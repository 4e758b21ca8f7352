/**
 * The program that search.ts runs: the seeds in its arguments, until one fails. For each seed it prints `{"begin":7}` and then
 * `{"seed":7,"failure":null}`, or the first line of the violation. A process that dies between the two has failed too.
 */
import { writeSync } from 'node:fs'
import { Worker } from 'node:worker_threads'
import { runSeed } from '../sim/campaign.ts'

const seeds = process.argv.slice(2).map(Number)

/** A seed that computes for this long is stuck in a loop. This is CPU time, so that a busy machine cannot fake a catch. */
const seedCpuSecondsMax = 120
const watchdog = new Worker(
  `const cpuSeconds = () => process.cpuUsage().user / 1e6
  let start = cpuSeconds()
  require('node:worker_threads').parentPort.on('message', () => (start = cpuSeconds()))
  setInterval(() => {
    if (cpuSeconds() - start < ${seedCpuSecondsMax}) return
    require('node:fs').writeSync(2, 'Error: still running after ${seedCpuSecondsMax} s of CPU time\\n')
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

let seed = 0
const fail = (error: unknown) => {
  print({ seed, failure: summarize(error) })
  process.exit(0)
}
process.on('uncaughtException', fail)
process.on('unhandledRejection', fail)

for (seed of seeds) {
  print({ start: seed })
  watchdog.postMessage(seed)
  let failure: string | null = null
  try {
    const { violations } = await runSeed({ seed })
    failure = violations[0]?.split('\n')[0] ?? null
  } catch (error) {
    failure = summarize(error)
  }
  print({ seed, failure })
  if (failure !== null) break
}
process.exit(0)
