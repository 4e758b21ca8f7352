/**
 * The node's ports. Clients of all kinds and peers connect here; the protocol of a connection is recognised by its first
 * bytes, and nothing is sent before, for in most protocols the client speaks first.
 *
 * How a new wire joins: a folder beside this file with a `Wire`, and a line in the list of server.ts.
 * - `recognizes` sees the first bytes, all of them each time, and says whether they are its own, or null while it can't tell.
 *   Wires are asked in the order of the list; the first that is sure takes the connection, once those before it have refused.
 * - `accept` gets the `Connection` (connections.ts): its socket, which gives those first bytes once more; `caller`, who calls
 *   by his certificate; `begin()`, which counts what a call holds; and `spoke()`, due once a first request is whole: a
 *   connection has 10 s for that. It attaches its listeners at once, and ends its side itself when the client ends its own.
 * - It returns a `Session`, by which the node stops: `drain` answers what was begun and then ends the socket; `cut` ends it now.
 * - The rest comes by the wire's constructor: the node's services, limits, and where errors are reported (options.ts).
 */
import { lookup } from 'node:dns/promises'
import { createServer as createTcpServer, isIP, type Server, type Socket } from 'node:net'
import { createServer as createTlsServer, type SecureContextOptions, type TLSSocket } from 'node:tls'
import { RoundhouseError } from '../../errors.ts'
import type { Clock } from '../../lib/clock.ts'
import type { CertificateWatch } from '../../net/tls/certificate-watch.ts'
import type { NodeCertificates } from '../../net/tls/node-certificates.ts'
import { Connection, type Connections } from './connections.ts'

export interface Wire {
  readonly name: string
  /** Its names in TLS's negotiation (ALPN). A client that names none is recognised by its first bytes alone. */
  readonly alpn: readonly string[]
  recognizes(head: Buffer): boolean | null
  /** On a port of its own it takes connections at once: their clients may be silent for as long as they like. */
  readonly isAlone?: true
  accept(connection: Connection): Session
}

/** A connection that a wire serves. */
export interface Session {
  /** Answers what was begun, tells the client to go elsewhere, and ends. */
  drain(): void
  /** Ends it now: it holds too much, or its time to drain is over. */
  cut(why: 'overload' | 'stopping'): void
  /** Every `aliveMs`, for those who ask silent clients whether they are there. */
  tick?(): void
}

export const listenerLimits = {
  /** First bytes that no wire is sure of: HTTP's first line may carry a key of 1,024 bytes, each as `%xx`. */
  headBytesMax: 8 * 1024,
  aliveMs: 10_000,
} as const

/** TLS's first byte. */
const tlsHandshake = 0x16
const noBytes: Buffer = Buffer.alloc(0)

export class Listener {
  private readonly connections: Connections
  private readonly clock: Clock
  private readonly certificates: CertificateWatch<NodeCertificates> | null
  private readonly servers = new Set<Server>()
  private readonly sessions = new Map<Session, Connection>()
  private isDraining = false
  private whenEmpty: () => void = () => {}
  private cancelTick: () => void

  /** Without certificates there is no TLS. */
  constructor(
    connections: Connections,
    clock: Clock,
    certificates: CertificateWatch<NodeCertificates> | null,
  ) {
    this.connections = connections
    this.clock = clock
    this.certificates = certificates
    this.cancelTick = this.tickLater()
  }

  /**
   * Serves these wires there, on all addresses of a name; the answer is the port (asked for 0, one that was free). Rejects
   * with PORT_IN_USE, or with CONFIG where no address is one of this machine or it needs rights.
   */
  async listen(host: string, port: number, wires: readonly Wire[]): Promise<number> {
    const asked = host.includes(':') ? `[${host}]:${port}` : `${host}:${port}`
    const addresses = isIP(host) !== 0 ? [host] : await addressesOf(host)
    let bound = 0
    let why = 'the name has no address'
    for (const address of addresses) {
      try {
        bound = await this.bind(address, bound || port, wires)
      } catch (error) {
        const { code, message } = error as NodeJS.ErrnoException
        if (code === 'EADDRINUSE') throw new RoundhouseError('PORT_IN_USE', { address: asked })
        why = message
      }
    }
    if (bound === 0) throw new RoundhouseError('CONFIG', { mistakes: [`can't listen on ${asked}: ${why}`] })
    return bound
  }

  /** Accepts nothing more and drains what is open. Resolves when all of it has ended, but for peers' connections. */
  drain(): Promise<void> {
    this.isDraining = true
    this.stopListening()
    const isEmpty = new Promise<void>(resolve => {
      this.whenEmpty = resolve
    })
    for (const session of [...this.sessions.keys()]) session.drain()
    this.notifyIfEmpty()
    return isEmpty
  }

  /** Cuts what is left. */
  close(): void {
    this.cancelTick()
    this.stopListening()
    for (const session of [...this.sessions.keys()]) session.cut('stopping')
    this.connections.close()
  }

  private stopListening(): void {
    for (const server of this.servers) server.close()
    this.servers.clear()
  }

  private bind(address: string, port: number, wires: readonly Wire[]): Promise<number> {
    const server = this.makeServer(wires)
    return new Promise((resolve, reject) => {
      server.once('error', reject)
      server.listen(port, address, () => {
        server.removeListener('error', reject)
        // Such as no descriptor for one more connection: those that are open go on.
        server.on('error', () => {})
        this.servers.add(server)
        resolve((server.address() as { readonly port: number }).port)
      })
    })
  }

  private makeServer(wires: readonly Wire[]): Server {
    const { certificates } = this
    if (certificates === null) {
      const server = createTcpServer({ allowHalfOpen: true, noDelay: true })
      this.connections.guard(server)
      return server.on('connection', socket => this.connected(socket, wires))
    }
    const server = createTlsServer({
      ...contextOf(certificates.current),
      ALPNProtocols: wires.flatMap(({ alpn }) => alpn),
      allowHalfOpen: true,
      noDelay: true,
      // A caller without a valid certificate is refused in words, at its first call.
      requestCert: certificates.current.server.caPem !== null,
      rejectUnauthorized: false,
    })
    certificates.onChange(changed => server.setSecureContext(contextOf(changed)))
    this.connections.guard(server)
    return server.on('secureConnection', (socket: TLSSocket) => {
      const { alpnProtocol } = socket
      const named = wires.filter(({ alpn }) => alpn.includes(alpnProtocol || ''))
      this.connected(socket, alpnProtocol ? named : wires)
    })
  }

  /** Reads until a wire is sure that it is its own. */
  private connected(socket: Socket, wires: readonly Wire[]): void {
    const connection = new Connection(socket, this.connections)
    const [only] = wires
    if (wires.length === 1 && only!.isAlone === true) {
      socket.on('error', () => {})
      this.connections.said(connection)
      this.serve(connection, only!.accept(connection))
      return
    }
    let head: Buffer = noBytes
    const end = () => socket.destroy()
    const take = (chunk: Buffer) => {
      if (head.length === 0) this.connections.said(connection)
      head = head.length === 0 ? chunk : Buffer.concat([head, chunk])
      const wire = wireOf(head, wires)
      if (wire === null && head.length < listenerLimits.headBytesMax) return
      socket.removeListener('data', take)
      socket.removeListener('end', end)
      if (wire === null || wire === undefined) {
        // TLS where there is none fails at the caller's side; peers and clients try whether it is there.
        if (head[0] === tlsHandshake) socket.destroy()
        else this.connections.unknown(connection)
        return
      }
      socket.pause()
      socket.unshift(head)
      this.serve(connection, wire.accept(connection))
      socket.resume()
    }
    socket.on('error', () => {})
    socket.on('end', end)
    socket.on('data', take)
  }

  private serve(connection: Connection, session: Session): void {
    this.sessions.set(session, connection)
    if (this.isDraining) session.drain()
    this.connections.opened(connection, () => session.cut('overload'))
    connection.socket.once('close', () => {
      this.connections.closed(connection)
      this.sessions.delete(session)
      this.notifyIfEmpty()
    })
  }

  private notifyIfEmpty(): void {
    for (const { isPeer } of this.sessions.values()) if (!isPeer) return
    this.whenEmpty()
  }

  private tickLater(): () => void {
    return this.clock.after(listenerLimits.aliveMs, () => {
      for (const session of [...this.sessions.keys()]) session.tick?.()
      this.cancelTick = this.tickLater()
    })
  }
}

/** Whose these first bytes are; null: more of them are needed; undefined: no protocol's. */
function wireOf(head: Buffer, wires: readonly Wire[]): Wire | null | undefined {
  for (const wire of wires) {
    const isIts = wire.recognizes(head)
    if (isIts !== false) return isIts ? wire : null
  }
  return undefined
}

async function addressesOf(name: string): Promise<string[]> {
  const found = await lookup(name, { all: true }).catch(() => [])
  return found.map(({ address }) => address)
}

function contextOf({ server }: NodeCertificates): SecureContextOptions {
  const { chainPem, keyPem, caPem } = server
  return {
    ...(chainPem === null ? {} : { cert: chainPem }),
    ...(keyPem === null ? {} : { key: keyPem }),
    ...(caPem === null ? {} : { ca: caPem }),
  }
}
