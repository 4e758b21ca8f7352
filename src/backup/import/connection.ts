/** What the connections to a Redis and to a Kafka share: requests are pipelined, and the first failure ends them all. */
import { connect, type Socket } from 'node:net'
import { connect as connectTls } from 'node:tls'
import { RoundhouseError } from '../../base/errors.ts'
import { Fifo } from '../../base/lib/fifo.ts'
import { systemReason } from '../../base/lib/system-reason.ts'
import type { Certificates } from '../../base/net/tls/certificates.ts'
import { tlsOptions } from '../../base/net/tls/channel.ts'

/** Null for a plaintext connection. */
export type SourceTls = Pick<Certificates, 'chainPem' | 'keyPem' | 'caPem'> | null

interface Server {
  readonly product: 'Redis' | 'Kafka'
  /** Names the server in messages. */
  readonly address: string
  readonly host: string
  readonly port: number
  /** A Unix socket to use instead of the host and port. */
  readonly path?: string | undefined
  readonly tls: SourceTls
}

/** The timeout for the first response includes the time to connect. */
const responseMsMax = { first: 10_000, later: 60_000 }

export abstract class SourceConnection<Request extends { reject(error: unknown): void }> {
  /** The requests in flight, oldest first. */
  protected readonly pending = new Fifo<Request>()
  protected responses = 0
  private readonly server: Server
  private readonly socket: Socket
  private readonly signal: AbortSignal
  private readonly onAbort = () => this.fail(this.signal.reason)
  /** The timeout for the next response. */
  private timer: NodeJS.Timeout | undefined
  private failure: unknown = null

  /** The connection closes when `signal` aborts. */
  protected constructor(server: Server, signal: AbortSignal) {
    signal.throwIfAborted()
    this.server = server
    this.signal = signal
    this.socket = dial(server)
    this.socket.on('data', bytes => {
      this.timer?.refresh()
      this.receive(bytes)
    })
    this.socket.on('error', error => this.fail(this.failureOf(error)))
    this.socket.on('close', () => this.fail(this.unreachable(`it closed the connection${this.hint()}`)))
    signal.addEventListener('abort', this.onAbort, { once: true })
  }

  get hasFailed(): boolean {
    return this.failure !== null
  }

  close(): void {
    this.fail(new Error('closed'))
  }

  protected abstract receive(bytes: Buffer): void

  /** A string is sent as Latin-1. Throws if the connection has failed. */
  protected write(bytes: Uint8Array | string, request: Request): void {
    if (this.failure !== null) throw this.failure
    this.pending.push(request)
    const ms = this.responses === 0 ? responseMsMax.first : responseMsMax.later
    this.timer ??= setTimeout(
      () => this.fail(this.unreachable(`no response within ${ms / 1_000} s${this.hint()}`)),
      ms,
    )
    this.socket.write(bytes, 'latin1')
  }

  /** Removes the oldest request and returns it. */
  protected end(): Request {
    if (this.pending.length === 1) {
      clearTimeout(this.timer)
      this.timer = undefined
    }
    return this.pending.shift()!
  }

  protected fail(error: unknown): void {
    if (this.failure !== null) return
    this.failure = error
    this.signal.removeEventListener('abort', this.onAbort)
    this.socket.destroy()
    while (this.pending.length > 0) this.end().reject(error)
  }

  /** Suggests causes if the server has never responded. */
  protected hint(): string {
    const { product, tls } = this.server
    if (this.responses > 0) return ''
    return tls === null
      ? `; it may not be ${product}, or may require TLS (${product.toLowerCase()}s://)`
      : `; it may not support TLS (${product.toLowerCase()}://)`
  }

  private failureOf(error: NodeJS.ErrnoException & { readonly errors?: readonly Error[] }): RoundhouseError {
    const { product, address, tls } = this.server
    const why = tls === null ? null : tlsFailure(error, product.toLowerCase())
    if (why !== null) return new RoundhouseError('TLS', { address, why })
    // A host name with several addresses produces one error per address.
    const reason = systemReason(error.errors?.[0] ?? error)
    return this.unreachable(error.code === 'ECONNRESET' ? reason + this.hint() : reason)
  }

  private unreachable(why: string): RoundhouseError {
    return new RoundhouseError('UNREACHABLE', { address: this.server.address, why })
  }
}

function dial({ host, port, path, tls }: Server): Socket {
  if (path !== undefined) return connect(path)
  if (tls === null) return connect({ host, port, noDelay: true, autoSelectFamily: true })
  const { ALPNProtocols: _, ...options } = tlsOptions(host, tls)
  return connectTls({ ...options, port }).setNoDelay()
}

/** Returns null if the error is not related to TLS. `scheme` is that of a plaintext URL. */
function tlsFailure({ code = '', message }: NodeJS.ErrnoException, scheme: string): string | null {
  if (/wrong version number/i.test(message))
    return `the server does not use TLS; use ${scheme}:// instead of ${scheme}s://`
  if (/SELF_SIGNED|UNABLE_TO_(GET|VERIFY)/.test(code))
    return `its certificate is signed by an unknown CA; pass that CA with --from-tls-ca-path (${code})`
  if (/^(ERR_(SSL|TLS)|CERT)_|^EPROTO$/.test(code)) return `${message} (${code})`
  return null
}
