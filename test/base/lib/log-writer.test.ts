import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { setTimeout } from 'node:timers/promises'
import { type LogSink, LogWriter, queueBytesMax } from '../../../src/base/lib/log-writer.ts'
import { ProcessClock, World } from '../../sim/world.ts'
import { assertTimely } from '../../support/elapsed.ts'

/** A sink that the test controls. It fails with an error code, hangs, or accepts up to `max` bytes. */
function create() {
  const world = new World(1)
  const clock = new ProcessClock(world)
  const sink = { text: '', code: '', max: Number.POSITIVE_INFINITY, held: null as (() => void) | null }
  const take = (bytes: Uint8Array) => {
    if (sink.code !== '') throw Object.assign(new Error(sink.code), { code: sink.code })
    const taken = bytes.subarray(0, sink.max)
    sink.text += Buffer.from(taken).toString()
    return taken.byteLength
  }
  const port: LogSink = {
    write(bytes, done) {
      const respond = () => {
        try {
          done(null, take(bytes))
        } catch (error) {
          done(error as Error, 0)
        }
      }
      if (sink.held === null) respond()
      else sink.held = respond
    },
    writeNow: take,
  }
  const writer = new LogWriter(port, clock)
  return { writer, sink, run: (ms: number) => world.run(world.nowMs + ms) }
}

const nothingHeld = () => {}
const line = (number: number) => `${String(number).padStart(1023, '0')}\n`
const linesMax = queueBytesMax / 1024

describe('the log writer', () => {
  it('writes each line whole despite short writes', () => {
    const { writer, sink } = create()
    sink.max = 3
    for (const text of ['one\n', 'two\n', 'three\n']) writer.write(text)
    assert.equal(sink.text, 'one\ntwo\nthree\n')
  })

  for (const [code, reason] of [
    ['ENOSPC', 'ENOSPC'],
    ['EAGAIN', 'they were not read or written fast enough'],
  ] as const) {
    it(`buffers what fits during ${code}, and reports the number of dropped lines in their place`, async () => {
      const { writer, sink, run } = create()
      sink.code = code
      for (let i = 0; i < linesMax + 7; i++) writer.write(line(i))
      sink.code = ''
      await run(2_000)
      writer.write('after\n')
      const lines = sink.text.split('\n')
      assert.equal(lines.length, linesMax + 3)
      assert.equal(`${lines[linesMax - 1]}\n`, line(linesMax - 1))
      const output = JSON.parse(lines[linesMax]!)
      assert.deepEqual(
        [output.level, output.lines, output.why, output.msg],
        ['warn', 7, reason, 'log lines were dropped'],
      )
      assert.equal(lines[linesMax + 1], 'after')
    })
  }

  it('never waits for a hung write, even at shutdown', async () => {
    const { writer, sink, run } = create()
    sink.held = nothingHeld
    for (let i = 0; i < 3 * linesMax; i++) writer.write(line(i))
    const startedMs = performance.now()
    await writer.flush()
    assertTimely(performance.now() - startedMs < 5_000, 'the flush waited for the write')
    const respond = sink.held
    sink.held = null
    respond()
    await run(100)
    assert.match(sink.text, new RegExp(`"lines":${2 * linesMax},`))
  })

  for (const fault of ['hangs', 'is not read'])
    it(`ends without waiting for a log that ${fault} and has accepted nothing for a second`, async () => {
      const { writer, sink, run } = create()
      if (fault === 'hangs') sink.held = nothingHeld
      else sink.code = 'EAGAIN'
      writer.write('stuck\n')
      await run(1_000)
      writer.write('last\n')
      assert.equal(await Promise.race([writer.flush(), setTimeout(500, 'waits')]), undefined)
      writer.flushNow()
      assert.equal(sink.text, '')
    })

  it('ends at once if writes fail', async () => {
    const { writer, sink } = create()
    sink.code = 'ENOSPC'
    writer.write('lost\n')
    await writer.flush()
    writer.flushNow()
    assert.equal(sink.text, '')
  })

  it('writes a final message before it returns, after the queued lines', () => {
    const { writer, sink } = create()
    sink.code = 'EAGAIN'
    writer.write('before\n')
    writer.write('last\n')
    sink.code = ''
    writer.flushNow()
    assert.equal(sink.text, 'before\nlast\n')
  })
})
