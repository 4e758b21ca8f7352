/**
 * Keeps a socket readable after its client has gone.
 *
 * A client may send its requests and close without reading. Its system then answers the first response with a reset, and Node.js
 * would destroy the socket together with the requests that are still in its buffer or in the kernel's. Here a failed write only
 * discards its bytes, and a failed read ends the input. The owner of the socket must therefore close it once it has run the requests.
 */
import type { Duplex } from 'node:stream'

type Done = (error?: Error | null) => void

export interface Departure {
  /** Whether the connection is broken, so that nothing more reaches the client. Input may still follow. */
  isGone: boolean
  /** Called once, in a tick of its own. */
  onGone: () => void
}

const departures = new WeakMap<Duplex, Departure>()

/** The first call changes the socket as described above. */
export function departureOf(socket: Duplex): Departure {
  const known = departures.get(socket)
  if (known !== undefined) return known
  const departure: Departure = { isGone: false, onGone: () => {} }
  departures.set(socket, departure)
  const noteGone = () => {
    if (departure.isGone || socket.destroyed) return
    departure.isGone = true
    process.nextTick(() => departure.onGone())
  }
  discardFailedWrites(socket, departure, noteGone)
  const { destroy } = socket
  socket.destroy = (error?: NodeJS.ErrnoException) => {
    if (error?.syscall !== 'read' || socket.destroyed) return destroy.call(socket, error)
    noteGone()
    socket.push(null)
    return socket
  }
  return departure
}

function discardFailedWrites(socket: Duplex, departure: Departure, onFailure: () => void): void {
  const { _write: write, _writev: writeMany } = socket
  // A stream has one write in flight at a time.
  let pending: Done
  const settle: Done = error => {
    if (error) onFailure()
    pending(socket.destroyed ? error : null)
  }
  socket._write = (chunk, encoding, done) => {
    pending = done
    if (departure.isGone) done()
    else write.call(socket, chunk, encoding, settle)
  }
  if (writeMany == null) return
  socket._writev = (chunks, done) => {
    // The default `_write` of a stream calls this.
    if (done !== settle) pending = done
    if (departure.isGone) done()
    else writeMany.call(socket, chunks, settle)
  }
}
