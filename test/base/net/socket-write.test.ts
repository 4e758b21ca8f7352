import assert from 'node:assert/strict'
import { Duplex } from 'node:stream'
import { describe, it } from 'node:test'
import { setImmediate } from 'node:timers/promises'
import { writeAtOnce } from '../../../src/base/net/socket-write.ts'

const bytes = Buffer.from('abc')
const socketThat = (write: (done: (error?: Error) => void, chunk: Buffer) => void) =>
  new Duplex({ read() {}, write: (chunk, _, done) => write(done, chunk) }).on('error', () => {})

describe('a socket write', () => {
  it('that is taken at once calls nothing back', async () => {
    assert.equal(
      writeAtOnce(
        socketThat(done => done()),
        bytes,
        () => assert.fail(),
      ),
      true,
    )
    await setImmediate()
  })

  it('that has to wait calls back once the bytes are taken', async () => {
    let release = () => {}
    let calls = 0
    const socket = socketThat((done, chunk) => {
      if (chunk.length === 0) done()
      else release = done
    })
    assert.equal(
      writeAtOnce(socket, bytes, () => calls++),
      false,
    )
    await setImmediate()
    assert.equal(calls, 0)
    release()
    await setImmediate()
    assert.equal(calls, 1)
  })

  it('that fails reports the error', async () => {
    const errors: unknown[] = []
    const socket = socketThat(done => done(new Error('broken pipe')))
    assert.equal(
      writeAtOnce(socket, bytes, error => errors.push(error)),
      false,
    )
    await setImmediate()
    assert.deepEqual(
      errors.map(each => each instanceof Error),
      [true],
    )
  })
})
