/** Runs `redis-benchmark` for a fixed time. The program itself can only run a fixed number of calls. */
import { spawn } from 'node:child_process'

/** It reports its current rate four times per second. */
const reportMs = 250
/** The first reports cover the time in which it connects. */
const reportsSkipped = 2

/** Returns the mean number of calls per second over `ms`. */
export function timedRate(flags: string, ms: number, signal: AbortSignal): Promise<number> {
  const wanted = reportsSkipped + Math.max(1, Math.round(ms / reportMs))
  const line = `-h 127.0.0.1 ${flags} -n 2000000000 -q`
  return new Promise((resolve, reject) => {
    const child = spawn('redis-benchmark', line.split(' '), { signal, stdio: ['ignore', 'pipe', 'pipe'] })
    let output = ''
    let rates: number[] = []
    for (const stream of [child.stdout, child.stderr])
      stream.setEncoding('utf8').on('data', (text: string) => {
        output += text
        rates = [...output.matchAll(/rps=([\d.]+) /g)].map(match => Number(match[1]))
        if (rates.length >= wanted) child.kill()
      })
    child.on('error', reject).on('close', () => {
      const counted = rates.slice(reportsSkipped, wanted)
      if (rates.length < wanted)
        reject(new Error(`redis-benchmark ${line} ended early: ${output.slice(-400)}`))
      else resolve(counted.reduce((sum, rate) => sum + rate, 0) / counted.length)
    })
  })
}
