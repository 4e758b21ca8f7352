/**
 * Preloaded into each test process. To attribute uncaught errors to tests, `node:test` tracks every promise with an async
 * hook, which makes `await` many times slower. The tests of a process run one after another, so this module removes the hook
 * and attributes an error to the test that started last. Node.js releases that do not use the hook are unaffected.
 */
import hooks from 'node:async_hooks'
import { isMainThread } from 'node:worker_threads'

const { AsyncResource, createHook, executionAsyncId } = hooks
/** The test or suite that started last. */
let last = null
/** Associates an async ID with a test in `node:test`. */
let belongs = () => {}

/** The base class of tests and suites. */
class Resource extends AsyncResource {
  runInAsyncScope(...args) {
    last = this
    belongs(this.asyncId(), 'Test', 0, this)
    return super.runInAsyncScope(...args)
  }
}

function withoutHook({ init }) {
  belongs = init
  const note = error => {
    // If the test has already ended, `node:test` reports nothing, so the process itself must fail.
    console.error('Uncaught:', error)
    process.exitCode = 1
    if (last !== null) belongs(executionAsyncId(), 'Test', 0, last)
  }
  process.on('uncaughtException', note)
  process.on('unhandledRejection', note)
  const end = () => {
    process.off('uncaughtException', note)
    process.off('unhandledRejection', note)
  }
  return { enable() {}, disable: end }
}

if (isMainThread) {
  Object.assign(hooks, { AsyncResource: Resource, createHook: withoutHook })
  await import('node:test')
  Object.assign(hooks, { AsyncResource, createHook })
}
