import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { setImmediate } from 'node:timers/promises'
import { type Clock, systemClock } from '../../../src/base/lib/clock.ts'
import { expand, memoryLineLimits, Reservation } from '../../../src/wire/kafka/memory-lines.ts'
import { ResponseMemory } from '../../../src/wire/kafka/response-memory.ts'

const { bytesMax, smallBytesMax } = memoryLineLimits
const { signal: open } = new AbortController()
const noLedger = { startCall: () => assert.fail('only a fetch holds records') }

/** Returns a clock with lines of its own, and the reservations that fill one of them. */
function filled(kind: 'requests' | 'responses') {
  const clock: Clock = Object.create(systemClock)
  const holders = [new Reservation(clock, kind), new Reservation(clock, kind)] as const
  for (const each of holders) assert.ok(each.tryRaise(10 * bytesMax))
  return { clock, holders }
}

describe('paused Kafka work', () => {
  it('finishes some requests before it starts more, in the order of their arrival', async () => {
    const { clock, holders } = filled('requests')
    const started: number[] = []
    let [running, runningMax] = [0, 0]
    function* work(number: number) {
      started.push(number)
      runningMax = Math.max(runningMax, ++running)
      for (let i = 0; i < 3; i++) yield
      running--
    }
    const numbers = Array.from({ length: 20 }, (_, i) => i)
    const all = numbers.map(i => expand(clock, { name: 'a test', bytes: bytesMax / 4, start: () => work(i) }))
    await setImmediate()
    assert.deepEqual(started, [])
    for (const each of holders) each.release()
    await Promise.all(all)
    assert.deepEqual(started, numbers)
    assert.ok(runningMax <= 4, `${runningMax} at a time`)
  })

  it('does not make a request wait that needs no pause, and releases the memory of one that fails', async () => {
    const { clock, holders } = filled('requests')
    const run = (start: () => Generator<undefined, string>) =>
      expand(clock, { name: 'a test', bytes: bytesMax, isShort: true, start })
    assert.equal(
      await run(function* () {
        yield* []
        return 'at once'
      }),
      'at once',
    )
    const failing = run(function* () {
      yield
      throw new Error('malformed')
    })
    holders[0].release()
    await assert.rejects(failing, /malformed/)
    assert.ok(holders[0].tryRaise(bytesMax))
  })

  it('builds a small response at once, and a large one again when it fits, unless its client has left', async () => {
    const { clock, holders } = filled('responses')
    const built: string[] = []
    const build = async (name: string, bytes: number, signal = open) => {
      const memory = new ResponseMemory(noLedger, clock)
      await memory.build(() => {
        memory.expect(bytes)
        built.push(name)
      }, signal)
      memory.release()
    }
    const all = [
      build('left', bytesMax, AbortSignal.abort()),
      build('large', bytesMax),
      build('small', smallBytesMax),
    ]
    await setImmediate()
    assert.deepEqual(built, ['small'])
    holders[0].release()
    await Promise.all(all)
    assert.deepEqual(built, ['small', 'large'])
  })

  it('finishes responses that all outgrow their reservations', async () => {
    const clock: Clock = Object.create(systemClock)
    const attempts = await Promise.all(
      Array.from({ length: 30 }, async () => {
        const memory = new ResponseMemory(noLedger, clock)
        let count = 0
        await memory.build(async () => {
          count++
          for (let bytes = 0; bytes < 2 * bytesMax; bytes += bytesMax / 16) {
            memory.expect(bytes)
            await setImmediate()
          }
        }, open)
        memory.release()
        return count
      }),
    )
    assert.ok(Math.max(...attempts) <= 5, `${attempts}`)
  })
})
