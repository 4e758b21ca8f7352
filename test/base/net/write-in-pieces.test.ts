import assert from 'node:assert/strict'
import { once } from 'node:events'
import { Duplex } from 'node:stream'
import { describe, it } from 'node:test'
import { setImmediate as nextTurn } from 'node:timers/promises'
import { Prng } from '../../../src/base/lib/prng.ts'
import { writeInPieces } from '../../../src/base/net/tls/write-in-pieces.ts'

/** Like a TLS socket, it keeps strings as they are and completes each write later. */
function socketOf(pieces: Buffer[], failsAt = -1): Duplex {
  const take = (chunks: readonly { chunk: Buffer | string }[], done: (error?: Error) => void) => {
    const count = pieces.push(Buffer.concat(chunks.map(({ chunk }) => Buffer.from(chunk))))
    setImmediate(() => done(count === failsAt ? new Error('broken pipe') : undefined))
  }
  return new Duplex({
    decodeStrings: false,
    read() {},
    write: (chunk, _, done) => take([{ chunk }], done),
    writev: take,
  })
}

describe('a socket that writes in pieces', () => {
  it('sends the same bytes, and calls each write back after its last piece', async () => {
    for (let seed = 1; seed <= 50; seed++) {
      const random = new Prng(seed)
      const [pieces, written, bytesMax] = [[] as Buffer[], [] as Buffer[], 1 + random.below(40)]
      const socket = socketOf(pieces)
      writeInPieces(socket, () => bytesMax)
      let calledBack = 0
      for (let i = 0; i < 20; i++) {
        const text = Array.from({ length: random.below(60) }, () => random.below(10)).join('')
        written.push(Buffer.from(text))
        const total = Buffer.concat(written).length
        socket.write(random.below(2) === 0 ? text : written.at(-1), () => {
          assert.ok(Buffer.concat(pieces).length >= total)
          calledBack++
        })
        if (random.below(3) === 0) await nextTurn()
      }
      await once(socket.end(), 'finish')
      assert.deepEqual([Buffer.concat(pieces), calledBack], [Buffer.concat(written), 20])
      assert.ok(pieces.every(({ length }) => length <= bytesMax))
    }
  })

  it('stops at the first piece that fails', async () => {
    const pieces: Buffer[] = []
    const socket = socketOf(pieces, 2)
    writeInPieces(socket, () => 2)
    socket.write('abcdefgh')
    const [error] = await once(socket, 'error')
    assert.deepEqual([error.message, pieces.map(String)], ['broken pipe', ['ab', 'cd']])
  })
})
