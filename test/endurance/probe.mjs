/**
 * Preloaded into the nodes of the endurance run. For each connection to the Unix socket `DATA_DIR.probe`, it collects
 * all garbage and responds with the main thread's memory and timers as JSON.
 */
import { rmSync } from 'node:fs'
import { Session } from 'node:inspector'
import { createServer } from 'node:net'
import { isMainThread } from 'node:worker_threads'

const objectGroup = 'probe'

/**
 * A node's timers are unreferenced, so `getActiveResourcesInfo` omits them, and async hooks would slow down every
 * promise. The inspector finds them in the heap instead, after a full collection. Its session opens no port.
 */
function collectAndCountTimers() {
  const session = new Session()
  session.connect()
  // A session in the same thread responds before `post` returns.
  const call = (method, parameters) => {
    let outcome
    session.post(method, { ...parameters, objectGroup }, (error, result) => {
      outcome = { error, result }
    })
    if (outcome.error) throw outcome.error
    return outcome.result
  }
  try {
    const expression = 'Object.getPrototypeOf(setTimeout(() => {}).close())'
    const { result: prototype } = call('Runtime.evaluate', { expression })
    const { objects } = call('Runtime.queryObjects', { prototypeObjectId: prototype.objectId })
    const functionDeclaration = 'function () { return this.filter(timer => !timer._destroyed).length }'
    return call('Runtime.callFunctionOn', { objectId: objects.objectId, functionDeclaration }).result.value
  } finally {
    session.disconnect()
  }
}

if (isMainThread && process.argv.includes('serve')) {
  const path = `${process.argv[process.argv.indexOf('--data-dir') + 1]}.probe`
  rmSync(path, { force: true })
  createServer(socket => {
    const timers = collectAndCountTimers()
    const { heapUsed, arrayBuffers } = process.memoryUsage()
    socket.on('error', () => {}).end(JSON.stringify({ timers, heapUsed, arrayBuffers }))
  })
    .listen(path)
    .unref()
}
