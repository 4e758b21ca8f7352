import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { type FunctionId, loopFunctions, reportingAwaiters } from '../../../src/client/core/awaiters.ts'

/** An endless iterable. `close` resolves at its first report, with whether the loop was awaiting it. */
function iterable() {
  let loop: FunctionId[] = []
  let isAwaited = false
  async function* items() {
    loop = loopFunctions()
    for (;;) yield 1
  }
  function close() {
    let finish = () => {}
    const closing = reportingAwaiters(new Promise(resolve => (finish = resolve)), awaiters => {
      isAwaited = awaiters.some(each => loop.includes(each))
      finish()
    })
    return closing.then(() => isAwaited)
  }
  return { items, close }
}

describe('a loop that awaits a close', { concurrency: true }, () => {
  it('is found through helpers and Promise.all', async () => {
    const { items, close } = iterable()
    const shutDown = async () => await Promise.all([close()])
    for await (const _ of items()) return assert.deepEqual(await shutDown(), [true])
  })

  it('is found behind a generator that wraps the iterable', async () => {
    const { items, close } = iterable()
    async function* doubled() {
      for await (const item of items()) yield 2 * item
    }
    for await (const _ of doubled()) return assert.equal(await close(), true)
  })

  it('is found if it calls next itself', async () => {
    const { items, close } = iterable()
    await items().next()
    assert.equal(await close(), true)
  })

  it('is not confused with the function that has started it', async () => {
    const { items, close } = iterable()
    const work = async () => {
      for await (const _ of items()) await new Promise(() => {})
    }
    void work()
    assert.equal(await close(), false)
  })

  it('is not confused with a loop that only calls it', async () => {
    const { items, close } = iterable()
    for await (const _ of items())
      return assert.equal(await new Promise(resolve => void close().then(each => resolve(each))), false)
  })

  it('leaves the stack traces of the application as they were', async () => {
    const { prepareStackTrace, stackTraceLimit } = Error
    await iterable().items().next()
    assert.deepEqual([Error.prepareStackTrace, Error.stackTraceLimit], [prepareStackTrace, stackTraceLimit])
  })
})
