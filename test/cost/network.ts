/** Replaces TCP in `node:net` with connections in memory, which have a latency in simulated time. */
import net from 'node:net'
import { Duplex } from 'node:stream'
import { frameHeaderBytes, frameTypes } from '../../src/base/net/http2/frame.ts'
import { after, nowMs, random } from './world.ts'

export const latencyMs = { min: 0.1, spread: 0.2 }
const host = '127.0.0.1'

/** `socketWrites` counts what nodes and Node.js clients write. Each would be one system call. */
export const networkCounters = { socketWrites: 0 }

const servers = new Map<number, net.Server>()
let lastPort = 30_000

const isWindowUpdate = (bytes: Buffer) =>
  bytes.length === frameHeaderBytes + 4 && bytes.readUInt32BE(0) === (4 << 8) + frameTypes.windowUpdate

/** One direction of a connection. Bytes that are sent while others are in transit arrive with them. */
class Pipe {
  receive: (bytes: Buffer) => void = () => {}
  private chunks: Buffer[] = []
  private arrivalMs = 0

  /** The bytes must not change afterward. */
  send(bytes: Buffer): void {
    // When HTTP/2 updates a window depends on all bytes since the connection opened, so an update must not shift any latency.
    // If round trips are counted, bytes must not arrive early with those before them.
    if (this.chunks.length === 0 && (latencyMs.spread === 0 || isWindowUpdate(bytes)))
      after(latencyMs.min, this.receive.bind(null, bytes))
    else if (this.chunks.push(bytes) === 1) this.depart()
  }

  private depart(): void {
    const delayMs = latencyMs.min + latencyMs.spread * random.next()
    this.arrivalMs = nowMs() + delayMs
    after(delayMs, this.deliver)
  }

  /** Runs `event` after the bytes in transit have arrived. */
  afterAll(event: () => void): void {
    after(Math.max(0, this.arrivalMs - nowMs()) + latencyMs.min, event)
  }

  private readonly deliver = () => {
    const { chunks } = this
    this.chunks = []
    this.receive(chunks.length === 1 ? chunks[0]! : Buffer.concat(chunks))
  }
}

class Socket extends Duplex {
  readonly localAddress = host
  readonly remoteAddress = host
  readonly localPort: number
  readonly remotePort: number
  readonly incoming = new Pipe()
  outgoing = new Pipe()
  other: Socket | null = null
  connecting = false
  bytesRead = 0
  bytesWritten = 0
  /** Sees each write. */
  tap: ((bytes: Buffer) => void) | null = null

  constructor(localPort: number, remotePort: number) {
    super()
    this.localPort = localPort
    this.remotePort = remotePort
    this.incoming.receive = bytes => {
      this.bytesRead += bytes.length
      if (!this.destroyed) this.push(bytes)
    }
  }

  override _read(): void {}

  override _writev(chunks: { readonly chunk: Buffer }[], done: () => void): void {
    // The kernel copies too, so a writer may reuse its buffers.
    const bytes = Buffer.concat(chunks.map(({ chunk }) => chunk))
    networkCounters.socketWrites++
    this.bytesWritten += bytes.length
    this.tap?.(bytes)
    this.outgoing.send(bytes)
    done()
  }

  override _final(done: () => void): void {
    this.outgoing.afterAll(() => this.other?.push(null))
    done()
  }

  override _destroy(error: Error | null, done: (error: Error | null) => void): void {
    this.outgoing.afterAll(() => this.other?.destroy())
    done(error)
  }

  setNoDelay(): this {
    return this
  }

  setKeepAlive(): this {
    return this
  }

  setTimeout(): this {
    return this
  }

  ref(): this {
    return this
  }

  unref(): this {
    return this
  }
}

export type { Socket }

/** Connects without a stream on the client's side, so that the client's own work is negligible. Returns its `send`. */
export function connectRaw(port: number, receive: (bytes: Buffer) => void): (bytes: Buffer) => void {
  const accepted = new Socket(port, ++lastPort)
  accepted.outgoing.receive = receive
  servers.get(port)!.emit('connection', accepted)
  return bytes => accepted.incoming.send(bytes)
}

function connect({ port }: { readonly port: number | string }, onConnect?: () => void): Socket {
  const socket = new Socket(++lastPort, Number(port))
  const accepted = new Socket(socket.remotePort, socket.localPort)
  Object.assign(socket, { outgoing: accepted.incoming, other: accepted, connecting: true })
  Object.assign(accepted, { outgoing: socket.incoming, other: socket })
  if (onConnect !== undefined) socket.once('connect', onConnect)
  after(latencyMs.min, () => {
    const server = servers.get(socket.remotePort)
    socket.connecting = false
    if (server === undefined) socket.destroy(Object.assign(new Error('refused'), { code: 'ECONNREFUSED' }))
    else {
      server.emit('connection', accepted)
      socket.emit('connect')
    }
  })
  return socket
}

/** Call it before the nodes' code is loaded. Unix sockets, such as the lock of a data directory, stay real. */
export function simulateNetwork(): void {
  const realConnect = net.connect as (...args: unknown[]) => unknown
  const connectEither = (target: string | { readonly port?: number }, onConnect?: () => void) =>
    typeof target === 'string' || target.port === undefined
      ? realConnect(target, onConnect)
      : connect({ port: target.port }, onConnect)
  Object.assign(net, { connect: connectEither, createConnection: connectEither })

  const realListen = net.Server.prototype.listen as (...args: unknown[]) => net.Server
  net.Server.prototype.listen = function (this: net.Server, ...args: unknown[]) {
    const [port] = args
    if (typeof port !== 'number') return realListen.apply(this, args)
    servers.set(port, this)
    this.address = () => ({ address: host, family: 'IPv4', port })
    this.close = (done?: () => void) => {
      if (servers.get(port) === this) servers.delete(port)
      after(0, () => done?.())
      return this
    }
    const onListening = args.at(-1)
    if (typeof onListening === 'function') this.once('listening', onListening as () => void)
    after(0, () => this.emit('listening'))
    return this
  }
}
