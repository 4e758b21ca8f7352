/** Runs a compiled simulator (sim/compile.ts) in a child process, seed after seed, until one fails. */
import { spawn } from 'node:child_process'
import { createInterface } from 'node:readline'
import { engineFlags } from '../sim/engine-flags.ts'

const stderrCharsMax = 10_000

export interface Failure {
  readonly seed: number
  readonly message: string
}

/** Returns the first of the seeds that fails, or null if all pass. One process runs them, because warming up is slow. */
export function firstFailure(program: string, seeds: readonly number[]): Promise<Failure | null> {
  const flags = ['--max-old-space-size=2048', ...engineFlags, '--enable-source-maps']
  const args = [...flags, program, ...seeds.map(String)]
  const child = spawn(process.execPath, args, { stdio: ['ignore', 'pipe', 'pipe'] })
  const kill = () => child.kill('SIGKILL')
  process.on('exit', kill)
  let running: number | null = null
  let found: Failure | null = null
  let stderr = ''

  child.stderr.on('data', (data: Buffer) => {
    stderr = (stderr + data.toString()).slice(-stderrCharsMax)
  })
  createInterface({ input: child.stdout }).on('line', line => {
    const { start, seed, failure } = JSON.parse(line) as {
      start?: number
      seed: number
      failure?: string | null
    }
    running = start ?? null
    if (typeof failure === 'string') found = { seed, message: failure.replace(/^\d+ ms: /, '') }
  })
  return new Promise((resolve, reject) => {
    child.on('error', reject)
    child.on('close', (code, signal) => {
      process.off('exit', kill)
      if (running === null && code === 0) return resolve(found)
      const crash = stderr.match(/^.*(?:Error|BrokenInvariant|FATAL).*$/m)?.[0]
      const message = crash ?? `the process exited: ${signal ?? code}`
      if (running === null) reject(new Error(`the simulator failed outside a seed: ${message}\n${stderr}`))
      else resolve({ seed: running, message })
    })
  })
}
