/**
 * gRPC over our own HTTP/2: finds the method of a call, authorizes its caller, and starts its handler. The server of grpc-js
 * is not used because it creates about forty objects, listeners and closures per call.
 *
 * RunCommand, the most frequent call, is a single object (CommandCall). Every other method gets a GrpcCall.
 *
 * ```
 *  request   HEADERS, DATA*: 0 (1: compressed), length (4 bytes, big-endian), message; END_STREAM
 *  response  HEADERS, DATA in the same form, HEADERS with grpc-status 0
 *  error     HEADERS with grpc-status, grpc-message (percent-encoded), details; END_STREAM
 * ```
 * (https://github.com/grpc/grpc/blob/master/doc/PROTOCOL-HTTP2.md)
 */

import { status } from '@grpc/grpc-js'
import { clusterHeader } from '../../base/api/cluster-header.ts'
import { sessionHeader } from '../../base/api/sessions.ts'
import { assert } from '../../base/lib/assert.ts'
import type { Bytes } from '../../base/lib/bytes.ts'
import { writeMessage } from '../../base/net/grpc/frame.ts'
import { GrpcReader } from '../../base/net/grpc/reader.ts'
import type { Respond, ServerMethod } from '../../base/net/grpc/server-call.ts'
import { type GrpcStatus, plainTrailers, statusOf } from '../../base/net/grpc/status.ts'
import { type HeaderList, headerOf } from '../../base/net/http2/hpack.ts'
import type { Credit, Lifetime, Stream, StreamReceiver } from '../../base/net/http2/stream.ts'
import type { Identity } from '../../cluster/node/ports.ts'
import { credentialsOfRequest } from '../auth/credentials.ts'
import { peerHeader } from '../auth/peer-proof.ts'
import type { Need, Principal } from '../auth/principal.ts'
import { addresseeHeader, isForNamesake, reachedHeader, reachedInstead } from '../peer/addressee.ts'
import { isOldClient, oldCallerError, oldClientError } from '../peer/old-releases.ts'
import { peerMethods } from '../peer/service.ts'
import type { CallMemory, Connection } from '../shared/connections.ts'
import { creditOf, type RequestService } from '../shared/http2.ts'
import { GrpcCall, type Handler, type Handlers } from './call.ts'
import type { ClusterCheck } from './cluster-check.ts'
import { atDeadline, deadlineOf } from './deadline.ts'
import { DeferredReceiver } from './deferred-receiver.ts'
import { grpcLimits } from './limits.ts'
import type { Arrived } from './method.ts'
import { needOf, passesRestoreHold } from './needs.ts'
import { encodings, isEncoding, okTrailers, responseHeaders, statusAlone } from './response-headers.ts'
import { isGokvPath, knownPath } from './service-names.ts'
import { notOneMessage, truncatedMessage, unreadable } from './unreadable.ts'

/** What the RunCommand handler needs of a call, on the fast path or not. */
export interface UnaryArrival<Message> {
  readonly request: Arrived<Message>
  readonly principal: Principal
  readonly memory: CallMemory
  /** The client's address and port. */
  readonly from: string
  /** Wall-clock time in ms; Infinity if the caller set no deadline. */
  readonly deadlineMs: number
  /** See `isGokvPath`. */
  readonly isGokv: boolean
  readonly wasCanceled: boolean
  lifetime: Lifetime
  /** `run` is also called at the normal end of a call. A handler that has responded must ignore it. */
  onCanceled(run: () => void): void
}

export interface CommandMethod<Message> {
  readonly path: string
  readonly deserialize: (bytes: Buffer) => Arrived<Message>
  readonly serve: (call: UnaryArrival<Message>, respond: Respond) => void
}

/** Matches content types such as `application/grpc+proto`, but not grpc-web. */
const grpcType = /^application\/grpc([+;]|$)/
export function isGrpc(headers: HeaderList): boolean {
  if (headerOf(headers, ':method') !== 'POST') return false
  const type = headerOf(headers, 'content-type') ?? ''
  return type === 'application/grpc' || grpcType.test(type)
}

/** How much of a header an error quotes. Clients accept only 8 KiB of trailers. */
const quotedCharsMax = 200

/** The status for a call that is rejected by its headers. */
function statusWith(code: status, details: string): GrpcStatus {
  return { code, details, metadata: plainTrailers('INVALID_ARGUMENT') }
}

function reject(stream: Stream, memory: CallMemory, status: GrpcStatus): StreamReceiver {
  stream.respond(statusAlone(status), true)
  const taken = () => {
    stream.stopInput()
    memory.close()
  }
  return { data: () => {}, complete: () => {}, taken, closed: () => memory.close() }
}

/**
 * A held call is rejected this long before its deadline. A rejection tells the caller that nothing was applied, and a timeout would not.
 */
const deadlineMarginMs = 100

/** Leaves the call unread until the hold on clients ends, or until the call's deadline is near. */
function afterHold(
  hold: NonNullable<Connection['clientHold']>,
  stream: Stream,
  memory: CallMemory,
  deadlineMs: number,
  start: () => StreamReceiver,
): StreamReceiver {
  const cancel = hold.wait(() => deferred.resolve(start), deadlineMs - Date.now() - deadlineMarginMs)
  const deferred = new DeferredReceiver(
    stream,
    bytes => memory.add(bytes),
    () => {
      cancel()
      memory.close()
    },
  )
  return deferred
}

interface Served {
  readonly method: ServerMethod<unknown>
  readonly handler: Handler<unknown>
  readonly need: Need
  /** How errors and logs name a call of this method. */
  readonly description: string
}

/** The table of methods and their handlers. */
export class GrpcCalls implements RequestService {
  private readonly unary = new Map<string, CommandMethod<unknown>>()
  private readonly others = new Map<string, Served>()
  /** By path, the function that loads the method's service. */
  private readonly later = new Map<string, () => void>()
  private readonly checkCluster: ClusterCheck
  private readonly identity: (() => Identity) | undefined
  private readonly onDeniedHeartbeat: ((from: string) => void) | undefined

  constructor(
    checkCluster: ClusterCheck = () => {},
    identity?: () => Identity,
    onDeniedHeartbeat?: (from: string) => void,
  ) {
    this.identity = identity
    this.onDeniedHeartbeat = onDeniedHeartbeat
    this.checkCluster = checkCluster
  }

  add<Message>(method: CommandMethod<Message>): void {
    this.unary.set(method.path, method as CommandMethod<unknown>)
  }

  addService<Methods extends Readonly<Record<string, ServerMethod<unknown>>>>(
    methods: Methods,
    handlers: Handlers<Methods>,
    ownNeed?: Need,
  ): void {
    for (const [name, method] of Object.entries(methods)) {
      const { path } = method
      const need = ownNeed ?? needOf(path)
      assert(need !== undefined, `needs.ts does not say who may call ${path}`)
      this.others.set(path, {
        method,
        handler: handlers[name] as Handler<unknown>,
        need,
        description: `call ${path}`,
      })
    }
  }

  /** Registers a service whose library is slow to load. `add` runs on the first call of one of its methods. */
  addServiceLater(service: string, methods: readonly string[], add: () => void): void {
    for (const method of methods) this.later.set(`/${service}/${method}`, add)
  }

  private find(path: string): Served | undefined {
    const add = this.later.get(path)
    if (add !== undefined) {
      for (const [each, its] of this.later) if (its === add) this.later.delete(each)
      add()
    }
    return this.others.get(path)
  }

  take(stream: Stream, headers: HeaderList, connection: Connection): StreamReceiver | null {
    if (!isGrpc(headers)) return null
    const given = headerOf(headers, ':path') ?? ''
    const path = knownPath(given)
    const isGokv = isGokvPath(given)
    const memory = connection.startCall()
    const served = this.find(path)
    if (served === undefined)
      return reject(
        stream,
        memory,
        statusWith(status.UNIMPLEMENTED, `unknown method ${path.slice(0, quotedCharsMax)}`),
      )
    const encoding = headerOf(headers, 'grpc-encoding') ?? 'identity'
    if (!isEncoding(encoding)) {
      const details = `unsupported grpc-encoding ${encoding.slice(0, quotedCharsMax)}: expected one of ${encodings.join(', ')}`
      return reject(stream, memory, statusWith(status.UNIMPLEMENTED, details))
    }
    const deadlineMs = deadlineOf(headerOf(headers, 'grpc-timeout'))
    if (deadlineMs === null)
      return reject(stream, memory, statusWith(status.INTERNAL, 'malformed grpc-timeout header'))
    const userAgent = headerOf(headers, 'user-agent')
    if (isOldClient(userAgent)) return reject(stream, memory, statusOf(oldClientError()))
    // These checks precede authentication. A caller that has reached the wrong cluster would be denied, because that cluster has other
    // users, and the caller would treat the denial as final.
    const addressee = headerOf(headers, addresseeHeader)
    const reached = addressee && this.identity && reachedInstead(addressee, this.identity())
    const namesThisNode = () => addressee && this.identity && isForNamesake(path, addressee, this.identity())
    if (reached && !namesThisNode()) return reject(stream, memory, wrongNodeStatus(reached))
    const clusterId = headerOf(headers, clusterHeader)
    try {
      if (clusterId !== undefined) this.checkCluster(clusterId, path)
    } catch (error) {
      return reject(stream, memory, statusOf(error))
    }

    const { method, handler, need, description } = served
    const peerProof = headerOf(headers, peerHeader)
    const onDenied = (reason: string) => connection.reportDenied(path, reason)
    const deny = (error: unknown) => {
      if (namesThisNode()) this.onDeniedHeartbeat?.(connection.from)
      if (reached) return reject(stream, memory, wrongNodeStatus(reached))
      const denial = statusOf(error)
      onDenied(denial.details)
      return reject(stream, memory, denial)
    }
    const start = (principal: Principal, mayWait = true): StreamReceiver => {
      let isNode: boolean
      const obeysHold = () => need === 'client' && !isNode && !passesRestoreHold(path, userAgent)
      try {
        // Nodes pull snapshots and forward calls through the methods that clients use.
        isNode = need === 'client' && peerProof !== undefined && principal.may('node')
        const { clientHold } = connection
        if (clientHold !== null && mayWait && obeysHold())
          return afterHold(clientHold, stream, memory, deadlineMs, () => start(principal, false))
        const passes = connection.restoreHold === null || !obeysHold()
        connection.admit(principal, isNode ? 'node' : need, description, passes)
      } catch (error) {
        return deny(error)
      }
      const outdated = this.identity && oldCallerError(path, addressee)
      if (outdated) return reject(stream, memory, statusOf(outdated))
      connection.isPeer ||= path === peerMethods.frames.path
      const unary = encoding === 'identity' ? this.unary.get(path) : undefined
      if (unary !== undefined)
        return new CommandCall(
          unary,
          stream,
          principal,
          memory,
          connection.from,
          deadlineMs,
          isGokv,
          onDenied,
        )
      memory.obeysHold = obeysHold()
      const call = new GrpcCall({
        method,
        handler,
        stream,
        principal,
        memory,
        deadlineMs,
        encoding,
        isGokv,
        sessionText: headerOf(headers, sessionHeader),
        connection,
        onDenied,
      })
      call.startOperation()
      return call
    }

    let principal: Principal | Promise<Principal>
    try {
      const authorization = need === 'health' ? undefined : headerOf(headers, 'authorization')
      const credentials = credentialsOfRequest(
        connection.credentials,
        name => headerOf(headers, name) !== undefined,
      )
      principal = credentials.ofRequest(authorization, peerProof)
    } catch (error) {
      return deny(error)
    }
    if (!(principal instanceof Promise)) return start(principal)
    const deferred = new DeferredReceiver(
      stream,
      bytes => memory.add(bytes),
      () => memory.close(),
    )
    principal.then(
      found => deferred.resolve(() => start(found)),
      error => deferred.resolve(() => deny(error)),
    )
    return deferred
  }
}

class CommandCall implements UnaryArrival<unknown>, StreamReceiver {
  request!: Arrived<unknown>
  lifetime: Lifetime = 'input'
  readonly principal: Principal
  readonly memory: CallMemory
  readonly from: string
  readonly deadlineMs: number
  readonly isGokv: boolean
  private readonly method: CommandMethod<unknown>
  private readonly stream: Stream
  private readonly onDenied: (reason: string) => void
  private readonly reader = new GrpcReader(grpcLimits.requestBytesMax, unreadable)
  private message: Buffer | null = null
  private whenCanceled: (() => void) | null = null
  private timer: NodeJS.Timeout | null = null

  constructor(
    method: CommandMethod<unknown>,
    stream: Stream,
    principal: Principal,
    memory: CallMemory,
    from: string,
    deadlineMs: number,
    isGokv: boolean,
    onDenied: (reason: string) => void,
  ) {
    this.method = method
    this.stream = stream
    this.principal = principal
    this.memory = memory
    this.from = from
    this.deadlineMs = deadlineMs
    this.isGokv = isGokv
    this.onDenied = onDenied
  }

  get wasCanceled(): boolean {
    return this.stream.isOver
  }

  onCanceled(run: () => void): void {
    this.whenCanceled = run
  }

  data(chunk: Buffer): void {
    // The rest of a rejected request is read and discarded, so that it does not block the connection.
    if (this.stream.hasResponded) return
    this.memory.received(chunk.length)
    this.reader.push(chunk)
    try {
      this.message ??= this.reader.next()
      if (this.message !== null && !this.reader.isEmpty) throw notOneMessage()
    } catch (error) {
      this.respond(statusOf(error))
    }
  }

  wantsCredit(isNarrow: boolean): Credit {
    const { stream, reader } = this
    if (stream.hasResponded) return 'all'
    if (this.message !== null) return 'narrow'
    return creditOf(stream, this.memory, isNarrow, reader.heldBytes, reader.expectedBytes)
  }

  complete(): void {
    this.memory.endRequest()
    if (this.stream.hasResponded) return
    if (this.message === null) {
      this.respond(statusOf(this.reader.isEmpty ? notOneMessage() : truncatedMessage()))
      return
    }
    this.request = this.method.deserialize(this.message)
    this.message = null
    this.method.serve(this, (rejection, message) => this.respond(rejection, message))
    if (this.lifetime !== 'input' || this.stream.hasResponded) return
    // Only a blocking command needs a timer. Any other command has a timeout that ends it by the deadline.
    this.memory.markLongLived()
    this.timer = atDeadline(this.deadlineMs, late => {
      this.respond(late)
      this.whenCanceled?.()
    })
  }

  taken(): void {
    this.stream.stopInput()
    this.closed()
  }

  closed(): void {
    if (this.timer !== null) clearTimeout(this.timer)
    this.memory.close()
    this.whenCanceled?.()
    this.whenCanceled = null
  }

  private respond(rejection: GrpcStatus | null, message?: Bytes): void {
    const { stream } = this
    if (stream.isOver || stream.hasResponded) return
    if (rejection === null) {
      stream.respond(responseHeaders)
      writeMessage(stream, message!)
      stream.finish(okTrailers)
      return
    }
    if (rejection.code === status.PERMISSION_DENIED) this.onDenied(rejection.details)
    stream.respond(statusAlone(rejection), true)
  }
}

function wrongNodeStatus(reached: string): GrpcStatus {
  const wrong = statusWith(status.UNAVAILABLE, 'the call is addressed to another node')
  wrong.metadata.set(reachedHeader, reached)
  return wrong
}
