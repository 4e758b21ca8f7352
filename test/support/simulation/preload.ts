/** Runs before a test file that imports ../simulated-time.ts. It must not load any code of a node. */
import childProcess from 'node:child_process'
import { mkdirSync, writeFileSync } from 'node:fs'
import { join, relative } from 'node:path'
import { crc32 } from 'node:zlib'
import { watchWrites } from './network.ts'
import { simulate } from './simulate.ts'
import { nowMs, reseed } from './world.ts'

/** The first bytes of the records of TLS, whose keys no seed decides. */
const tlsRecord = /^(14|15|16|17)030[13]/

// The runner measures the file when its process exits.
const [{ cpuUsage }, { now }] = [process, performance]
process.prependListener('exit', () => {
  Object.assign(process, { cpuUsage })
  Object.assign(performance, { now })
})
// The members of consumer groups have it in their IDs.
Object.defineProperty(process, 'pid', { value: 2 ** 22 + 1 })
childProcess.spawn = (): never => {
  throw new Error(
    'a child process cannot share simulated time: move this test to a file that runs in real time',
  )
}
reseed(Number(process.env.TEST_SEED || 1))
simulate()

const traces = process.env.TEST_TRACE
if (traces) {
  const lines: string[] = []
  watchWrites(({ localPort, remotePort }, bytes) => {
    const content = tlsRecord.test(bytes.toString('hex', 0, 3))
      ? 'TLS'
      : `${bytes.length} bytes, CRC ${crc32(bytes)}`
    lines.push(`${nowMs()} ms: ${localPort} to ${remotePort}: ${content}\n`)
  })
  process.on('exit', () => {
    // runner/stopwatch.mjs knows which file runs.
    const { file } = Reflect.get(globalThis, Symbol.for('roundhouse.stopwatch')) as { file: string }
    mkdirSync(traces, { recursive: true })
    writeFileSync(join(traces, `${relative('test', file).replace(/[\\/]/g, '.')}.txt`), lines.join(''))
  })
}
