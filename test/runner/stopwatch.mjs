/**
 * Measures one test file. A batch imports this module before each file, with the file's path in the query string, and
 * the marker test that it registers runs just before the tests of that file. The first file includes process startup.
 */
import { appendFileSync, readFileSync, writeSync } from 'node:fs'
import { it } from 'node:test'
import { loaded } from './load-in-turn.mjs'

const query = new URL(import.meta.url).searchParams
/** The file that is being measured, shared by all instances of this module. */
const current = Symbol.for('roundhouse.stopwatch')

/** CPU time of this process and, on Linux, of the child processes that have exited. */
function cpuMs() {
  const { user, system } = process.cpuUsage()
  const own = (user + system) / 1000
  if (process.platform !== 'linux') return own
  // Fields 16 and 17 of proc_pid_stat(5), in ticks of 10 ms. The list after the command name starts at field 3.
  const fields = readFileSync('/proc/self/stat', 'utf8').split(') ').at(-1).split(' ')
  return own + (Number(fields[13]) + Number(fields[14])) * 10
}

function stop(exitCode) {
  const { file, ...start } = globalThis[current]
  const now = { wallMs: performance.now(), cpuMs: cpuMs() }
  const time = { file, wallMs: now.wallMs - start.wallMs, cpuMs: now.cpuMs - start.cpuMs, exitCode }
  appendFileSync(query.get('log'), `${JSON.stringify(time)}\n`)
  return now
}

/** `node:test` counts a process that exits with status 0 as passed, although its remaining tests never ran. */
function watchExit() {
  let hasRunOut = false
  process.once('beforeExit', () => {
    hasRunOut = true
  })
  process.on('exit', exitCode => {
    const isEarly = exitCode === 0 && !hasRunOut
    if (isEarly) {
      writeSync(2, 'process.exit(0) was called before the tests had ended\n')
      process.exitCode = 1
    }
    stop(isEarly ? 1 : exitCode)
  })
}

it(`start of ${query.get('file')}`, async () => {
  await loaded
  const isFirst = globalThis[current] === undefined
  if (isFirst) watchExit()
  globalThis[current] = { file: query.get('file'), ...(isFirst ? { wallMs: 0, cpuMs: 0 } : stop()) }
})
