/** Runs a compiled simulator (sim/compile.ts) in a child process, run after run, until one fails. */
import { spawn } from 'node:child_process'
import { createInterface } from 'node:readline'
import { engineFlags } from '../sim/engine-flags.ts'
import type { Run } from './runs.ts'

const stderrCharsMax = 10_000

export interface Failure {
  readonly run: Run
  readonly message: string
}

/** Returns the first of the runs that fails, or null if all pass. One process executes them, because warming up is slow. */
export function firstFailure(program: string, runs: readonly Run[]): Promise<Failure | null> {
  const flags = ['--max-old-space-size=2048', ...engineFlags, '--enable-source-maps']
  const args = [...flags, program, ...runs]
  const child = spawn(process.execPath, args, { stdio: ['ignore', 'pipe', 'pipe'] })
  const kill = () => child.kill('SIGKILL')
  process.on('exit', kill)
  let running: Run | null = null
  let found: Failure | null = null
  let stderr = ''

  child.stderr.on('data', (data: Buffer) => {
    stderr = (stderr + data.toString()).slice(-stderrCharsMax)
  })
  createInterface({ input: child.stdout }).on('line', line => {
    const { start, run, failure } = JSON.parse(line) as { start?: Run; run: Run; failure?: string | null }
    running = start ?? null
    if (typeof failure === 'string') found = { run, message: failure.replace(/^\d+ ms: /, '') }
  })
  return new Promise((resolve, reject) => {
    child.on('error', reject)
    child.on('close', (code, signal) => {
      process.off('exit', kill)
      if (running === null && code === 0) return resolve(found)
      const crash = stderr.match(/^.*(?:Error|BrokenInvariant|FATAL).*$/m)?.[0]
      const message = crash ?? `the process exited: ${signal ?? code}`
      if (running === null) reject(new Error(`the simulator failed outside a run: ${message}\n${stderr}`))
      else resolve({ run: running, message })
    })
  })
}
