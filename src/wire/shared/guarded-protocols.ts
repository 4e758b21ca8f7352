/**
 * The rules before gRPC and HTTP: each caller gets services that are restricted to its rights (guarded-service.ts). Nodes get
 * the node itself.
 */
import { status } from '@grpc/grpc-js'
import { LRUCache } from 'lru-cache'
import { type AccessControl, type Identity, peerHeader } from '../../auth/access.ts'
import { type Guard, guardedService, noPeerService } from '../../auth/guarded-service.ts'
import { isError, RoundhouseError } from '../../errors.ts'
import { isExpected, statusOf } from '../../net/grpc/status.ts'
import { type HeaderList, headerOf } from '../../net/http2/hpack.ts'
import type { Stream, StreamReceiver } from '../../net/http2/stream.ts'
import { statusAlone } from '../grpc/answer.ts'
import { isGrpc } from '../grpc/calls.ts'
import { knownPath } from '../grpc/service-names.ts'
import type { HttpAnswer, HttpRequest } from '../http/exchange.ts'
import { loginPath } from '../http/page/page.ts'
import type { HttpService } from '../http/service.ts'
import type { Connection } from './connections.ts'
import type { RequestService } from './http2.ts'
import type { ServerOptions } from './options.ts'

/** Callers whose services are kept. The calls of one that is displaced end with SHUTTING_DOWN, and clients repeat them. */
const callersMax = 1_000

interface Kept<Made> {
  readonly guard: Guard
  readonly made: Made
}

/** State of one caller. */
export class PerCaller<Made> {
  /** It needs no place in `made` that it does not have: nobody came after it. */
  private last: { readonly identity: Identity; readonly kept: Kept<Made> } | null = null
  private readonly made: LRUCache<string, Kept<Made>>
  private readonly access: AccessControl
  private readonly options: ServerOptions
  private readonly make: (options: ServerOptions) => Made

  constructor(
    access: AccessControl,
    options: ServerOptions,
    make: (options: ServerOptions) => Made,
    end: (made: Made) => void = () => {},
  ) {
    this.access = access
    this.options = options
    this.make = make
    this.made = new LRUCache({ max: callersMax, dispose: ({ made }) => end(made) })
  }

  /** Throws UNAUTHENTICATED. */
  of(identity: Identity): Kept<Made> {
    if (this.last?.identity === identity) {
      this.last.kept.guard.rights()
      return this.last.kept
    }
    let found = this.made.get(identity.key)
    if (found === undefined) {
      const guard = this.access.guardOf(identity)
      // Before it is kept: a refused caller must not displace another one.
      guard.rights()
      const service = guardedService(this.options.service, guard)
      found = { guard, made: this.make({ ...this.options, service, peerService: noPeerService(guard) }) }
      this.made.set(identity.key, found)
    }
    found.guard.rights()
    this.last = { identity, kept: found }
    return found
  }

  all(): Made[] {
    return [...this.made.values()].map(({ made }) => made)
  }
}

/** Calls about the cluster itself need a right on it; `admin` is more than `read`. */
function authorizeCluster(guard: Guard, isAdmin: boolean, what: string): void {
  const rights = guard.rights()
  if (rights.may('admin', 'cluster') || (!isAdmin && rights.may('read', 'cluster'))) return
  const needed = `the rules do not allow ${isAdmin ? 'admin' : 'read'} on cluster`
  const error = new RoundhouseError('DENIED', { who: guard.who, what, needed })
  guard.onDenied(error)
  throw error
}

const heartbeatPath = '/clusterpb.ClusterNode/Heartbeat'
const peerPath = '/roundhouse.v1.Peer/'
const adminPath = '/roundhouse.v1.Admin/'
const readingAdmin = ['Status', 'Map', 'Stats'].map(name => adminPath + name)

interface GrpcServer {
  serve(path: string, stream: Stream, headers: HeaderList, connection: Connection): StreamReceiver
  endStreams(): void
}

export class GuardedGrpc implements RequestService {
  private readonly access: AccessControl
  /** For nodes, and for what needs no right on data. */
  private readonly open: GrpcServer
  private readonly callers: PerCaller<GrpcServer>

  constructor(
    access: AccessControl,
    open: GrpcServer,
    options: ServerOptions,
    make: (options: ServerOptions) => GrpcServer,
  ) {
    this.access = access
    this.open = open
    this.callers = new PerCaller(access, options, make, made => made.endStreams())
  }

  take(stream: Stream, headers: HeaderList, connection: Connection): StreamReceiver | null {
    if (!isGrpc(headers)) return null
    const path = knownPath(headerOf(headers, ':path') ?? '')
    const isHealth = path.startsWith('/grpc.health.')
    if (isHealth || this.access.isPeer(connection, headerOf(headers, peerHeader)))
      return this.open.serve(path, stream, headers, connection)
    // For every caller: a node without the rules learns from it that it needs them.
    if (path === heartbeatPath || path.startsWith(peerPath))
      return refuse(stream, this.access.refusedPeer(connection))
    const serve = (identity: Identity): StreamReceiver => {
      const { guard, made } = this.callers.of(identity)
      const isReading = readingAdmin.includes(path)
      if (path.startsWith(adminPath)) authorizeCluster(guard, !isReading, `call ${path}`)
      return (isReading ? this.open : made).serve(path, stream, headers, connection)
    }
    try {
      const identity = this.access.identify(connection, headerOf(headers, 'authorization'))
      if (!(identity instanceof Promise)) return serve(identity)
      return new DeferredReceiver(stream, identity.then(serve))
    } catch (error) {
      return refuse(stream, error)
    }
  }

  endStreams(): void {
    for (const each of this.callers.all()) each.endStreams()
  }
}

const nobody: StreamReceiver = { data: () => {}, complete: () => {}, closed: () => {} }

function refuse(stream: Stream, error: unknown): StreamReceiver {
  if (!isExpected(error)) stream.respond(statusAlone({ ...statusOf(error), code: status.INTERNAL }), true)
  else stream.respond(statusAlone(statusOf(error)), true)
  return nobody
}

/** While a password is looked at, its request waits: no more than the stream's window comes meanwhile. */
class DeferredReceiver implements StreamReceiver {
  private receiver: StreamReceiver | null = null
  private readonly parts: Buffer[] = []
  private isComplete = false
  private wasCut: boolean | null = null

  constructor(stream: Stream, found: Promise<StreamReceiver>) {
    stream.hold()
    const begin = (receiver: StreamReceiver) => {
      this.receiver = receiver
      for (const part of this.parts) this.receiver.data(part)
      if (this.isComplete) this.receiver.complete()
      if (this.wasCut !== null) this.receiver.closed(this.wasCut)
      stream.release()
    }
    found.then(begin, error => begin(refuse(stream, error)))
  }

  data(bytes: Buffer): void {
    if (this.receiver !== null) this.receiver.data(bytes)
    else this.parts.push(Buffer.from(bytes))
  }

  complete(): void {
    this.isComplete = true
    this.receiver?.complete()
  }

  taken(): void {
    this.receiver?.taken?.()
  }

  closed(wasCut: boolean): void {
    this.wasCut = wasCut
    this.receiver?.closed(wasCut)
  }
}

export class GuardedHttp {
  private readonly access: AccessControl
  private readonly open: HttpService
  private readonly callers: PerCaller<HttpService>

  constructor(
    access: AccessControl,
    open: HttpService,
    options: ServerOptions,
    make: (options: ServerOptions) => HttpService,
  ) {
    this.access = access
    this.open = open
    this.callers = new PerCaller(access, options, make)
  }

  /** Never rejects. */
  async answer(request: HttpRequest): Promise<HttpAnswer> {
    const { path, query, connection } = request
    const need = this.open.needOf(path)
    if (need === 'anyone' && !query.has('verbose')) return await this.open.answer(request)
    try {
      const identity = await this.access.identify(connection, request.header('authorization'))
      if (path === loginPath && identity.by === 'nothing')
        throw new RoundhouseError('UNAUTHENTICATED', { why: 'give a user and a password' })
      const { guard, made } = this.callers.of(identity)
      // Views of the cluster and not of its data.
      if (need === 'client' && path !== '/metrics') return await made.answer(request)
      authorizeCluster(guard, false, `read ${path}`)
      return await this.open.answer(request)
    } catch (error) {
      // Browsers ask for user and password then.
      const asks: Record<string, string> = isError(error, 'UNAUTHENTICATED')
        ? { 'www-authenticate': 'Basic realm="Roundhouse", charset="UTF-8"' }
        : {}
      return this.open.refuse(error, asks)
    }
  }
}
