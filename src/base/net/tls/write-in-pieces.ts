import type { Duplex } from 'node:stream'

type Chunks = Parameters<NonNullable<Duplex['_writev']>>[0]
type Done = (error?: Error | null) => void

/**
 * TLS encrypts a whole write at once, into a buffer that the connection then keeps. Connections that have each received one large
 * response would hold that much memory until they close, so this makes the socket encrypt at most `bytesMax` at a time.
 */
export function writeInPieces(socket: Duplex, bytesMax: () => number): void {
  const write = socket._write.bind(socket)
  const writeMany = socket._writev!.bind(socket)
  /** `rest` is in reverse order. */
  const writeRest = (rest: Buffer[], done: Done) => {
    const piece: Chunks = []
    for (let room = bytesMax(); room > 0 && rest.length > 0; ) {
      const bytes = rest.pop()!
      if (bytes.length > room) rest.push(bytes.subarray(room))
      piece.push({ chunk: bytes.subarray(0, room), encoding: 'buffer' as BufferEncoding })
      room -= bytes.length
    }
    writeMany(piece, error => (error || rest.length === 0 ? done(error) : writeRest(rest, done)))
  }
  const writeAll = (chunks: Chunks, done: Done) =>
    writeRest(
      chunks
        .map(({ chunk, encoding }) => (typeof chunk === 'string' ? Buffer.from(chunk, encoding) : chunk))
        .reverse(),
      done,
    )
  socket._writev = writeAll
  socket._write = (chunk, encoding, done) =>
    chunk.length <= bytesMax() ? write(chunk, encoding, done) : writeAll([{ chunk, encoding }], done)
}
