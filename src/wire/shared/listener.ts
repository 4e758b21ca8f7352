/**
 * The node's ports. Clients of every protocol and other nodes connect here. The listener authenticates each connection,
 * recognizes its protocol by the first bytes, and only then hands it over. It sends nothing before that, because in all of
 * these protocols the client speaks first.
 *
 * To add a protocol, implement `Protocol`, list it in server.ts, and add it to the conformance suite in test/wire/conformance.
 */

import { once } from 'node:events'
import { type AddressInfo, createServer as createTcpServer, isIP, type Server, type Socket } from 'node:net'
import { setImmediate } from 'node:timers/promises'
import { createServer as createTlsServer, type SecureContextOptions, type TLSSocket } from 'node:tls'
import { RoundhouseError } from '../../base/errors.ts'
import type { Clock } from '../../base/lib/clock.ts'
import { joinAddress } from '../../base/net/address.ts'
import { addressesOf } from '../../base/net/names.ts'
import type { CertificateWatch } from '../../base/net/tls/certificate-watch.ts'
import type { NodeCertificates } from '../../base/net/tls/node-certificates.ts'
import { writeInPieces } from '../../base/net/tls/write-in-pieces.ts'
import type { Authenticate } from '../auth/authenticator.ts'
import { Connection, type Connections } from './connections.ts'
import { type Handshake, handshakeOf, Revocations } from './revocations.ts'

/** A protocol. */
export interface Protocol {
  readonly name: string
  /** Its ALPN names. A TLS client that offers none is recognized by its first bytes alone. */
  readonly alpn: readonly string[]
  /**
   * Whether these first bytes are of this protocol; null if more are needed. The protocols of a port are asked in order,
   * and the first that says yes gets the connection.
   */
  recognizes(head: Buffer): boolean | null
  /** It needs a port of its own, where it gets each connection at once. */
  readonly isAlone?: true
  /** Its clients may wait for any length of time before they send their first byte. */
  readonly allowsSilence?: true
  /**
   * It has requests that need no authentication or that may use the reserved connections, and it passes every request to
   * `Connection.admit`. Any other protocol never sees a connection that failed authentication or is over the limit.
   */
  readonly admitsPerRequest?: true
  /** It has errors only as responses, so it gets a connection that failed authentication, whose principal rejects each request. */
  readonly rejectsPerRequest?: true
  /** What the listener sends before it closes such a connection. */
  rejection?(error: RoundhouseError): Buffer
  /**
   * Serves the connection. Its socket delivers the first bytes again. The protocol must attach its listeners at once, call
   * `spoke` after the first complete request, and end its side when the client does.
   */
  accept(connection: Connection): Session
}

/** A connection that a protocol serves. */
export interface Session {
  /** Responds to the requests in flight, tells the client to go elsewhere if the protocol can, and closes. */
  drain(): void
  /** Closes it now: it holds too much memory, or its time to drain is over. */
  forceClose(reason: 'overload' | 'stopping' | 'revoked'): void
  /** Called every `aliveMs`, for protocols that ping idle clients. */
  tick?(): void
}

export const listenerLimits = {
  /** The most bytes read to recognize a protocol. An HTTP request line can hold a key of 1,024 bytes, each as `%xx`. */
  headBytesMax: 8 * 1024,
  aliveMs: 10_000,
  /** `closePort` waits at most `closeMsMax` for a turn of the event loop that is this short. */
  quietTurnMsMax: 0.1,
  closeMsMax: 500,
} as const

/** The first byte of a TLS handshake. */
const tlsHandshake = 0x16
const noBytes: Buffer = Buffer.alloc(0)

export class Listener {
  private readonly connections: Connections
  private readonly authenticate: Authenticate
  private readonly clock: Clock
  private readonly certificates: CertificateWatch<NodeCertificates> | null
  private readonly servers = new Set<Server>()
  private readonly sessions = new Map<Session, Connection>()
  private readonly revocations: Revocations
  private isDraining = false
  private whenEmpty: () => void = () => {}
  private cancelTick: () => void

  /** Without certificates there is no TLS. */
  constructor(
    connections: Connections,
    authenticate: Authenticate,
    clock: Clock,
    certificates: CertificateWatch<NodeCertificates> | null,
  ) {
    this.connections = connections
    this.authenticate = authenticate
    this.clock = clock
    this.certificates = certificates
    this.revocations = new Revocations(clock)
    this.cancelTick = this.tickLater()
    certificates?.onPoll(() => this.review())
  }

  /** Closes the connections whose credentials are no longer valid. */
  review(): void {
    this.revocations.review(this.certificates?.current.server ?? null)
  }

  /**
   * Serves these protocols on every address of `host`, and returns the port. Port 0 selects a free one. Rejects with
   * PORT_IN_USE, or with CONFIG if no address belongs to this machine or the port needs privileges.
   */
  async listen(host: string, port: number, protocols: readonly Protocol[]): Promise<number> {
    const hostAndPort = joinAddress({ host, port })
    const addresses = isIP(host) !== 0 ? [host] : await addressesOf(host)
    let bound = 0
    let reason = 'the name has no address'
    for (const address of addresses) {
      try {
        bound = await this.bind(address, bound || port, protocols)
      } catch (error) {
        const { code, message } = error as NodeJS.ErrnoException
        if (code === 'EADDRINUSE') throw new RoundhouseError('PORT_IN_USE', { address: hostAndPort })
        reason = message
      }
    }
    if (bound === 0)
      throw new RoundhouseError('CONFIG', { mistakes: [`can't listen on ${hostAndPort}: ${reason}`] })
    return bound
  }

  /**
   * Stops accepting on one port. The kernel resets the connections that still wait to be accepted, whose clients may have sent
   * a call already. So the port closes right after a short turn of the event loop has found none.
   */
  async closePort(port: number): Promise<void> {
    const { clock } = this
    const servers = [...this.servers].filter(server => (server.address() as AddressInfo).port === port)
    let accepted = 0
    for (const server of servers) server.on('connection', () => accepted++)
    const untilMs = clock.now() + listenerLimits.closeMsMax
    // Only from here on does each wait include a poll of the sockets.
    await setImmediate()
    for (let fromMs = clock.now(); fromMs < untilMs; fromMs = clock.now()) {
      accepted = 0
      await setImmediate()
      if (accepted === 0 && clock.now() - fromMs <= listenerLimits.quietTurnMsMax) break
    }
    for (const server of servers) if (this.servers.delete(server)) server.close()
  }

  /** Stops accepting and drains the open connections. Resolves when only those of other nodes are left. */
  async drain(): Promise<void> {
    this.stopListening()
    this.isDraining = true
    const isEmpty = new Promise<void>(resolve => {
      this.whenEmpty = resolve
    })
    for (const session of [...this.sessions.keys()]) session.drain()
    this.notifyIfEmpty()
    await isEmpty
  }

  /** Closes all remaining connections. */
  close(): void {
    this.cancelTick()
    this.stopListening()
    for (const session of [...this.sessions.keys()]) session.forceClose('stopping')
    this.connections.table.close()
  }

  private stopListening(): void {
    for (const server of this.servers) server.close()
    this.servers.clear()
  }

  private async bind(address: string, port: number, protocols: readonly Protocol[]): Promise<number> {
    const server = this.createServer(protocols)
    await once(server.listen(port, address), 'listening')
    // An accept can fail, for example for lack of descriptors. Open connections are not affected.
    server.on('error', () => {})
    this.servers.add(server)
    return (server.address() as { readonly port: number }).port
  }

  private createServer(protocols: readonly Protocol[]): Server {
    const { certificates } = this
    if (certificates === null) {
      const server = createTcpServer({ allowHalfOpen: true, noDelay: true })
      this.connections.table.guard(server)
      return server.on('connection', socket => this.connected(socket, protocols, null))
    }
    const server = createTlsServer({
      ...contextOf(certificates.current),
      ALPNProtocols: protocols.flatMap(({ alpn }) => alpn),
      allowHalfOpen: true,
      noDelay: true,
      // The handshake succeeds without a valid certificate, so that the protocol can tell the client why it is
      // rejected.
      requestCert: certificates.current.server.caPem !== null,
      rejectUnauthorized: false,
    })
    certificates.onChange(changed => server.setSecureContext(contextOf(changed)))
    const { table } = this.connections
    table.guard(server)
    // A handshake uses the certificates of the moment in which it starts, even if they are replaced before it ends.
    const used = new WeakMap<object, NodeCertificates>()
    server.on('connection', socket => used.set(socket, certificates.current))
    return server.on('secureConnection', (socket: TLSSocket) => {
      writeInPieces(socket, () => this.connections.tlsPieceBytes)
      const { alpnProtocol } = socket
      const named = protocols.filter(({ alpn }) => alpn.includes(alpnProtocol || ''))
      const { server: own } = used.get(table.find(socket)?.socket ?? socket) ?? certificates.current
      this.connected(socket, alpnProtocol ? named : protocols, handshakeOf(socket, own))
    })
  }

  /** Authenticates the connection and reads until a protocol recognizes it. */
  private connected(socket: Socket, protocols: readonly Protocol[], handshake: Handshake | null): void {
    socket.on('error', () => {})
    const { table } = this.connections
    const accepted = table.find(socket)
    if (accepted === null) return
    const credentials = this.authenticate(socket, accepted.from, () => connection.calls > 1)
    const connection: Connection = new Connection(socket, accepted, credentials, this.connections)
    this.revocations.add(connection, handshake)
    const [only] = protocols
    if (protocols.length === 1 && only!.isAlone === true) {
      this.serve(connection, only!)
      return
    }
    if (protocols.some(protocol => protocol.allowsSilence)) accepted.stopDeadline()
    let head: Buffer = noBytes
    const end = () => socket.destroy()
    const take = (chunk: Buffer) => {
      accepted.hasSentBytes = true
      table.startDeadline(accepted)
      head = head.length === 0 ? chunk : Buffer.concat([head, chunk])
      const protocol = protocolOf(head, protocols)
      if (protocol === null && head.length < listenerLimits.headBytesMax) return
      socket.removeListener('data', take)
      socket.removeListener('end', end)
      if (protocol === null || protocol === undefined) {
        // Nodes and clients probe for TLS, so a handshake on a plaintext port is not worth a log line.
        if (head[0] !== tlsHandshake)
          connection.reportDenied('connection', 'its protocol is not served on this port')
        socket.destroy()
        return
      }
      socket.pause()
      socket.unshift(head)
      this.serve(connection, protocol)
      socket.resume()
    }
    socket.on('end', end)
    socket.on('data', take)
  }

  private serve(connection: Connection, protocol: Protocol): void {
    const { rejection } = connection.credentials
    const denial = protocol.rejectsPerRequest ? null : rejection
    const error = protocol.admitsPerRequest ? null : (denial ?? connection.capacityError())
    if (error !== null) {
      if (error === rejection) connection.reportDenied('connection', error.message)
      reject(connection, protocol.rejection?.(error) ?? noBytes)
      return
    }
    const session = protocol.accept(connection)
    this.sessions.set(session, connection)
    this.revocations.served(connection, session)
    if (this.isDraining) session.drain()
    this.connections.opened(connection, () => session.forceClose('overload'))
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
    void this.connections.addresses?.refresh()
    return this.clock.after(listenerLimits.aliveMs, () => {
      for (const session of [...this.sessions.keys()]) session.tick?.()
      this.cancelTick = this.tickLater()
    })
  }
}

/**
 * Sends a last message and discards the client's input, so that no reset overtakes the message. The deadline for the first
 * request is still running, and closes a client that stays.
 */
export function reject({ socket, accepted }: Connection, message: Buffer): void {
  accepted.hasSentBytes = false
  socket.end(message)
  socket.resume()
}

/** Returns the protocol of these first bytes, null if more bytes are needed, or undefined if none matches. */
function protocolOf(head: Buffer, protocols: readonly Protocol[]): Protocol | null | undefined {
  for (const protocol of protocols) {
    const isIts = protocol.recognizes(head)
    if (isIts !== false) return isIts ? protocol : null
  }
  return undefined
}

function contextOf({ server }: NodeCertificates): SecureContextOptions {
  const { chainPem, keyPem, caPem } = server
  return {
    ...(chainPem === null ? {} : { cert: chainPem }),
    ...(keyPem === null ? {} : { key: keyPem }),
    ...(caPem === null ? {} : { ca: caPem }),
  }
}
