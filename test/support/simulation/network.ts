/**
 * Replaces TCP in `node:net` with connections in memory, which have a latency in simulated time. All addresses lead to one
 * machine. A write never waits for its reader, and no other process can connect.
 */
import http2 from 'node:http2'
import net from 'node:net'
import { Duplex } from 'node:stream'
import tls from 'node:tls'
import { frameHeaderBytes, frameTypes } from '../../../src/base/net/http2/frame.ts'
import { isKnownHost, unknownHost } from './machine.ts'
import { after, Handle, nowMs, random } from './world.ts'

export const latencyMs = { min: 0.1, spread: 0.2 }
const host = '127.0.0.1'

/** `socketWrites` counts what nodes and Node.js clients write. Each would be one system call. */
export const networkCounters = { socketWrites: 0 }

/** A listening server. */
interface Port {
  readonly server: net.Server
  readonly sockets: Set<Socket>
}

const ports = new Map<number, Port>()
let lastPort = 30_000
let onWrite: ((socket: Socket, bytes: Buffer) => void) | null = null

/** Reports the writes of all sockets. */
export function watchWrites(watcher: typeof onWrite): void {
  onWrite = watcher
}

const systemError = (syscall: string, code: string, detail = '') =>
  Object.assign(new Error(`${syscall} ${code}${detail}`), { code, syscall })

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
  readonly remoteFamily = 'IPv4'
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
  private isFinSent = false

  constructor(localPort: number, remotePort: number, allowHalfOpen: boolean) {
    super({ allowHalfOpen })
    this.localPort = localPort
    this.remotePort = remotePort
    this.incoming.receive = bytes => {
      this.bytesRead += bytes.length
      if (this.destroyed) this.sendReset()
      else this.push(bytes)
    }
  }

  override _read(): void {}

  override _writev(chunks: { readonly chunk: Buffer }[], done: () => void): void {
    // The kernel copies too, so a writer may reuse its buffers.
    const bytes = Buffer.concat(chunks.map(({ chunk }) => chunk))
    networkCounters.socketWrites++
    this.bytesWritten += bytes.length
    this.tap?.(bytes)
    onWrite?.(this, bytes)
    this.outgoing.send(bytes)
    done()
  }

  override _final(done: () => void): void {
    this.sendFin()
    done()
  }

  override _destroy(error: Error | null, done: (error: Error | null) => void): void {
    this.sendFin()
    done(error)
  }

  private sendFin(): void {
    if (this.isFinSent) return
    this.isFinSent = true
    this.outgoing.afterAll(() => {
      this.other?.push(null)
      // A socket without unread bytes ends even if nothing reads it.
      this.other?.read(0)
    })
  }

  private sendReset(): void {
    this.outgoing.afterAll(() => this.other?.destroy(systemError('read', 'ECONNRESET')))
  }

  resetAndDestroy(): this {
    this.isFinSent = true
    this.sendReset()
    return this.destroy()
  }

  destroySoon(): void {
    this.end(() => this.destroy())
  }

  address(): net.AddressInfo {
    return addressOf(this.localPort)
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

const addressOf = (port: number): net.AddressInfo => ({ address: host, family: 'IPv4', port })

/** The server's end of a new connection. Only this end keeps time running. */
function accept({ server, sockets }: Port, localPort: number, remotePort: number): Socket {
  const socket = new Socket(
    localPort,
    remotePort,
    (server as { allowHalfOpen?: true }).allowHalfOpen === true,
  )
  const handle = new Handle()
  handle.setOpen(true)
  sockets.add(socket)
  return socket.once('close', () => {
    handle.setOpen(false)
    sockets.delete(socket)
  })
}

/** Connects without a stream on the client's side, so that the client's own work is negligible. Returns its `send`. */
export function connectRaw(port: number, receive: (bytes: Buffer) => void): (bytes: Buffer) => void {
  const listening = ports.get(port)!
  const accepted = accept(listening, port, ++lastPort)
  accepted.outgoing.receive = receive
  listening.server.emit('connection', accepted)
  return bytes => accepted.incoming.send(bytes)
}

interface Target {
  readonly port?: number | string | undefined
  readonly host?: string | undefined
  readonly allowHalfOpen?: boolean | undefined
}

/** Reads the arguments `(options, callback?)` or `(port, host?, callback?)`. A Unix socket has no port. */
function targetOf([first, second]: readonly unknown[]): Target {
  if (typeof first === 'object') return first as Target
  if (typeof first === 'string' && Number.isNaN(Number(first))) return {}
  return { port: Number(first ?? 0), host: typeof second === 'string' ? second : undefined }
}

const callbackOf = (args: readonly unknown[]) =>
  args.find((arg): arg is () => void => typeof arg === 'function')

function connect({ port, host: name = host, allowHalfOpen = false }: Target): Socket {
  const socket = new Socket(++lastPort, Number(port), allowHalfOpen)
  socket.connecting = true
  socket.cork()
  after(latencyMs.min, () => {
    const listening = ports.get(socket.remotePort)
    socket.connecting = false
    if (!isKnownHost(name)) socket.destroy(unknownHost(name))
    else if (listening === undefined)
      socket.destroy(systemError('connect', 'ECONNREFUSED', ` ${host}:${port}`))
    else if (!socket.destroyed) {
      const accepted = accept(listening, socket.remotePort, socket.localPort)
      Object.assign(accepted, { outgoing: socket.incoming, other: socket })
      socket.other = accepted
      socket.outgoing.receive = accepted.incoming.receive
      socket.uncork()
      listening.server.emit('connection', accepted)
      socket.emit('connect')
    }
  })
  return socket
}

function listen(server: net.Server, wanted: number): void {
  const port = wanted || ++lastPort
  if (ports.has(port)) {
    after(0, () => server.emit('error', systemError('listen', 'EADDRINUSE', ` ${host}:${port}`)))
    return
  }
  const listening = { server, sockets: new Set<Socket>() }
  const handle = new Handle()
  ports.set(port, listening)
  handle.setOpen(true)
  const close = (done?: () => void) => {
    if (ports.get(port) === listening) ports.delete(port)
    handle.setOpen(false)
    if (done !== undefined) server.once('close', done)
    const closed = [...listening.sockets].map(each => new Promise(resolve => each.once('close', resolve)))
    void Promise.all(closed).then(() => server.emit('close'))
    return server
  }
  Object.assign(server, { address: () => addressOf(port), close, unref: () => handle.unref() && server })
  after(0, () => server.emit('listening'))
}

/** The part of a `TLSSocket` that leads to the stream below it. */
interface Secured {
  readonly _handle?: { readonly _parentWrap?: { readonly stream?: unknown } } | null
}

function simulateTls(): void {
  const realConnect = tls.connect
  const connectTls = (options: tls.ConnectionOptions, onSecure?: () => void) =>
    realConnect({ ...options, socket: options.socket ?? connect(options) }, onSecure)
  Object.assign(tls, { connect: connectTls })
  const addressBy = (side: 'localPort' | 'remotePort') =>
    function (this: Secured) {
      const socket = this._handle?._parentWrap?.stream
      return socket instanceof Socket ? addressOf(socket[side]) : {}
    }
  Object.assign(tls.TLSSocket.prototype, {
    _getsockname: addressBy('localPort'),
    _getpeername: addressBy('remotePort'),
  })
}

/** The default payload of a ping is the real time. */
function simulatePings(): void {
  const realConnect = http2.connect
  const connectHttp2 = (...args: Parameters<typeof realConnect>) => {
    const session = realConnect(...args)
    const ping = session.ping.bind(session) as (...args: unknown[]) => boolean
    session.ping = (...given: unknown[]) =>
      given.length === 1 ? ping(Buffer.alloc(8), ...given) : ping(...given)
    return session
  }
  Object.assign(http2, { connect: connectHttp2 })
}

/** Call it before the nodes' code is loaded. Unix sockets stay real. */
export function simulateNetwork(): void {
  const realConnect = net.connect as (...args: unknown[]) => unknown
  const connectEither = (...args: unknown[]) => {
    const target = targetOf(args)
    if (target.port === undefined) return realConnect(...args)
    return connect(target).once('connect', callbackOf(args) ?? (() => {}))
  }
  Object.assign(net, { connect: connectEither, createConnection: connectEither })

  const realListen = net.Server.prototype.listen as (...args: unknown[]) => net.Server
  net.Server.prototype.listen = function (this: net.Server, ...args: unknown[]) {
    const { port } = targetOf(args)
    if (port === undefined) return realListen.apply(this, args)
    listen(this, Number(port))
    return this.once('listening', callbackOf(args) ?? (() => {}))
  }

  // The client calls these on its sockets (src/client/core/socket-refs.ts).
  for (const name of ['ref', 'unref'] as const) {
    const real = net.Socket.prototype[name]
    net.Socket.prototype[name] = function (this: net.Socket) {
      return (this as unknown) instanceof Socket ? this : real.call(this)
    }
  }
  simulateTls()
  simulatePings()
}
