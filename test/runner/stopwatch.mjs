/** Loads the files of a batch and measures each of them, from its marker test to the next. The first includes the loading. */
import { appendFileSync, readFileSync } from 'node:fs'
import { it } from 'node:test'

/** CPU time of this process and, on Linux, of the child processes that have exited. */
function cpuMs() {
  const { user, system } = process.cpuUsage()
  const own = (user + system) / 1000
  if (process.platform !== 'linux') return own
  // Fields 16 and 17 of proc_pid_stat(5), in ticks of 10 ms. The list after the command name starts at field 3.
  const fields = readFileSync('/proc/self/stat', 'utf8').split(') ').at(-1).split(' ')
  return own + (Number(fields[13]) + Number(fields[14])) * 10
}

/** Registers the tests of `files` (`{ source, url }`), and appends each file's time to `log` when it has run. */
export async function loadBatch(files, log) {
  let running = null
  const stop = () => {
    if (running === null) return { wallMs: 0, cpuMs: 0 }
    const now = { wallMs: performance.now(), cpuMs: cpuMs() }
    const time = { file: running.file, wallMs: now.wallMs - running.wallMs, cpuMs: now.cpuMs - running.cpuMs }
    appendFileSync(log, `${JSON.stringify(time)}\n`)
    return now
  }
  process.on('exit', stop)

  // No test runs before all files are loaded, because a test may change a limit that a later file reads as it loads.
  let release
  const loaded = new Promise(resolve => {
    release = resolve
  })
  for (const { source, url } of files) {
    it(`start of ${source}`, async () => {
      await loaded
      running = { file: source, ...stop() }
    })
    // With static imports, a file that awaits at its top level would register its tests behind the markers of later files.
    await import(url).catch(error => void it('loads', () => Promise.reject(error)))
  }
  release()
}
