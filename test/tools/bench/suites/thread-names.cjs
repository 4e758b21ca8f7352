/**
 * Preloaded into the nodes of the cpu suite. Node.js 20 does not name its threads, so this writes a line `ID NAME` for
 * each to the file `DATA_DIR.threads`. It is CommonJS, because loading an ES module would start libuv's threads first.
 */
const { access, appendFileSync, readdirSync } = require('node:fs')
const { syncBuiltinESMExports } = require('node:module')
const { parse } = require('node:path')
const threads = require('node:worker_threads')

if (threads.isMainThread && process.argv.includes('serve')) {
  const path = `${process.argv[process.argv.indexOf('--data-dir') + 1]}.threads`
  const known = new Set()
  const nameNewThreads = name => {
    for (const id of readdirSync('/proc/self/task').filter(id => !known.has(id))) {
      known.add(id)
      appendFileSync(path, `${id} ${id === String(process.pid) ? 'main' : name}\n`)
    }
  }
  nameNewThreads('V8')
  access('.', () => {})
  nameNewThreads('libuv')
  threads.Worker = class extends threads.Worker {
    constructor(file, options) {
      nameNewThreads('other')
      super(file, options)
      nameNewThreads(options?.eval ? 'other' : parse(String(file)).name)
    }
  }
  syncBuiltinESMExports()
}
