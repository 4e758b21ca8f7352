/** Preloaded into each test process of a run with `--start-within`. A process that starts too late runs no test, and says so. */
import { appendFileSync } from 'node:fs'
import { isMainThread } from 'node:worker_threads'

const query = new URL(import.meta.url).searchParams
// The threads and forked children of a test inherit this module, and must start at any time.
const isBatch = isMainThread && /batch-\d+\.js$/.test(process.argv[1] ?? '')

if (isBatch && Date.now() > Number(query.get('untilMs'))) {
  appendFileSync(query.get('log'), `${process.argv[1]}\n`)
  process.exit(0)
}
