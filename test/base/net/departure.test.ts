import assert from 'node:assert/strict'
import { once } from 'node:events'
import { Duplex } from 'node:stream'
import { describe, it } from 'node:test'
import { departureOf } from '../../../src/base/net/departure.ts'

const failure = (syscall: string) => Object.assign(new Error('the connection was reset'), { syscall })

describe('a socket whose client has gone', () => {
  it('discards its writes, and delivers the input that it holds before it ends', async () => {
    let writes = 0
    const socket = new Duplex({
      read() {},
      write: (_chunk, _encoding, done) => done(++writes > 0 ? failure('write') : null),
    })
    const departure = departureOf(socket)
    socket.push('requests')
    for (const reply of ['first', 'second']) await new Promise(resolve => socket.write(reply, resolve))
    assert.deepEqual([writes, departure.isGone, socket.destroyed], [1, true, false])
    socket.destroy(failure('read'))
    const input: string[] = []
    await once(
      socket.on('data', chunk => input.push(String(chunk))),
      'end',
    )
    assert.deepEqual(input, ['requests'])
    assert.equal(socket.destroy().destroyed, true)
  })

  it('completes the writes of a stream that implements only writev', async () => {
    const written: string[] = []
    const socket = new Duplex({
      read() {},
      writev(chunks, done) {
        written.push(...chunks.map(({ chunk }) => String(chunk)))
        done()
      },
    })
    departureOf(socket)
    await new Promise(resolve => socket.write('reply', resolve))
    assert.deepEqual(written, ['reply'])
  })
})
