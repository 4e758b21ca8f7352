/**
 * Loaded before each file of tests (run.mjs). To know of which test an error is that nobody caught, `node:test` follows every
 * promise by an async hook: an `await` costs twenty times as much, and of a test with a cluster in its process that is half of
 * its time. Tests of a file run one after another, so the test that began last is the one; a later release of Node that does
 * without the hook is left as it is.
 */
import hooks from 'node:async_hooks'
import { isMainThread } from 'node:worker_threads'

const { AsyncResource, createHook, executionAsyncId } = hooks
/** The test or suite that began last. */
let last = null
/** Tells `node:test` that what runs under this id belongs to this test. */
let belongs = () => {}

/** Tests and suites are made of it. */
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
