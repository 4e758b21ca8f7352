/** Runs measure.ts for one workload, under Callgrind if instructions are wanted. */
import { execFileSync, spawn } from 'node:child_process'
import { once } from 'node:events'
import { existsSync, mkdtempSync, readFileSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import type { CostMetrics } from './figures.ts'
import type { Job, Measurement } from './measure.ts'
import { instructionsByFunction, instructionsIn, type Profile } from './profiles.ts'

/** They make V8 compile and collect at the same points in every run, and keep full collections out of short runs. */
const nodeFlags = [
  '--predictable',
  '--single-threaded',
  '--hash-seed=1',
  '--random-seed=1',
  '--expose-gc',
  '--min-semi-space-size=16',
  '--max-semi-space-size=16',
  '--initial-heap-size=1024',
  '--no-incremental-marking',
  '--no-memory-reducer',
]

export interface RunOptions {
  /** The compiled measure.ts. */
  readonly program: string
  readonly checkout: string
  readonly countsInstructions: boolean
  readonly profile: 'instructions' | Job['sampled']
}

export interface Result {
  readonly metrics: CostMetrics
  /** Per operation. */
  readonly profile: Profile
}

export async function measure(workload: string, options: RunOptions): Promise<Result> {
  const directory = mkdtempSync(join(tmpdir(), 'roundhouse-cost-'))
  try {
    return await measureIn(directory, workload, options)
  } finally {
    rmSync(directory, { recursive: true, force: true })
  }
}

async function measureIn(directory: string, workload: string, options: RunOptions): Promise<Result> {
  const { program, checkout, countsInstructions, profile } = options
  const read = (name: string) => readFileSync(join(directory, name), 'utf8')
  const job: Job = {
    checkout,
    workload,
    directory,
    callgrindLibrary: countsInstructions ? compileLibrary(directory) : null,
    sampled: profile === 'instructions' ? null : profile,
  }
  const hasAddresses = profile === 'instructions'
  const [command, ...args] = [
    ...(countsInstructions ? callgrind(hasAddresses) : []),
    process.execPath,
    ...nodeFlags,
    ...(hasAddresses ? ['--perf-basic-prof'] : []),
    program,
    JSON.stringify(job),
  ]
  // An empty environment keeps settings away from the nodes.
  const env = { PATH: process.env.PATH }
  const child = spawn(command!, args, { cwd: directory, env, stdio: ['ignore', 'inherit', 'inherit'] })
  const kill = () => child.kill('SIGKILL')
  process.on('exit', kill)
  await once(child, 'exit').finally(() => process.off('exit', kill))
  if (!existsSync(join(directory, 'measurement.json'))) throw new Error(`the workload ${workload} failed`)

  const { operations, counters, allocations } = JSON.parse(read('measurement.json')) as Measurement
  const dump = countsInstructions ? read('callgrind.out.1') : null
  let costs = allocations ?? {}
  if (hasAddresses) {
    // V8 always writes this file to /tmp.
    const perfMap = `/tmp/perf-${child.pid}.map`
    costs = instructionsByFunction(dump!, readFileSync(perfMap, 'utf8'))
    rmSync(perfMap)
  }
  const perOperation = <Totals extends Profile>(totals: Totals) =>
    Object.fromEntries(
      Object.entries(totals).map(([name, total]) => [name, Number((total / operations).toPrecision(4))]),
    ) as Totals
  return {
    metrics: perOperation({ ...(dump === null ? {} : { instructions: instructionsIn(dump) }), ...counters }),
    profile: perOperation(costs),
  }
}

function compileLibrary(directory: string): string {
  const library = join(directory, 'callgrind.so')
  execFileSync('gcc', ['-shared', '-fPIC', '-o', library, join(import.meta.dirname, 'callgrind.c')])
  return library
}

function callgrind(hasAddresses: boolean): string[] {
  const addresses = ['--dump-instr=yes', '--dump-line=no', '--compress-pos=no', '--compress-strings=no']
  return [
    'valgrind',
    '--quiet',
    '--tool=callgrind',
    '--instr-atstart=no',
    // One late compilation would outweigh thousands of operations.
    '--toggle-collect=v8::internal::Runtime_CompileOptimized*',
    '--collect-atstart=yes',
    '--callgrind-out-file=callgrind.out',
    ...(hasAddresses ? addresses : []),
  ]
}
