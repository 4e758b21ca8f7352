import { extname } from 'node:path'
import { Worker, type WorkerOptions } from 'node:worker_threads'

/**
 * Starts the module at `entry`, which is given without its extension. A compiled .js file runs directly. From source it
 * is a .ts file, and workers inherit no loader on Node 20, so a short script registers tsx first.
 */
export function startThread(entry: URL, options: WorkerOptions): Worker {
  const extension = extname(import.meta.url)
  const file = new URL(entry.href + extension)
  if (extension === '.js') return new Worker(file, { ...options, execArgv: [] })
  const tsx = import.meta.resolve('tsx/esm/api')
  const script = `import(${JSON.stringify(tsx)}).then(tsx => { tsx.register(); return import(${JSON.stringify(file.href)}) })`
  return new Worker(script, { ...options, execArgv: [], eval: true })
}

const exitMsMax = 5_000

/**
 * Waits for a thread that has released everything it held, but not forever. An exiting thread first waits for V8's background
 * tasks of the whole process, and can deadlock there as the main thread can (system/exit-limit.ts).
 */
export function awaitExit(worker: Worker, msMax = exitMsMax): Promise<void> {
  return new Promise(resolve => {
    if (worker.threadId === -1) return resolve()
    worker.unref()
    const timer = setTimeout(resolve, msMax)
    worker.once('exit', () => {
      clearTimeout(timer)
      resolve()
    })
  })
}
