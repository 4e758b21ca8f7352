/** One connection of a Kafka client. The pipeline keeps its responses in the order of its requests. */

import { setMaxListeners } from 'node:events'
import { setImmediate } from 'node:timers/promises'
import { hasCode, unexpectedErrorText } from '../../base/errors.ts'
import { Malformed } from '../../base/lib/byte-reader.ts'
import { fromUtf8, toLatin1 } from '../../base/lib/bytes.ts'
import { turnBudgetOf } from '../../base/lib/turn-budget.ts'
import { splitAddress } from '../../base/net/address.ts'
import type { NodeStatus } from '../../cluster/node/control/ports.ts'
import { CallOrder } from '../../cluster/node/routing/call-order.ts'
import { Trace } from '../../cluster/node/slow-log/trace.ts'
import { advertisedAddress } from '../shared/advertised.ts'
import type { Connection } from '../shared/connections.ts'
import { isCutOff } from '../shared/cut-off.ts'
import type { ProtocolOptions } from '../shared/options.ts'
import { type ConcurrencyClass, exclusiveClass, Pipeline, type PipelineProtocol } from '../shared/pipeline.ts'
import type { ResponseParts } from '../shared/response-parts.ts'
import type { Api, ClientConnection, RequestContext } from './api.ts'
import { apis } from './apis.ts'
import { BrokerView } from './brokers.ts'
import { FrameSplitter } from './codec/frames.ts'
import {
  type ApiSchema,
  apiVersionsKey,
  encodeResponse,
  type RequestHeader,
  readHeader,
  readLargeRequest,
  readRequest,
} from './codec/message.ts'
import { KafkaReader } from './codec/reader.ts'
import { incrementBytes } from './codec/schema.ts'
import { errorCodes, expectedFailure, type Failure, KafkaError, type Resource } from './errors.ts'
import { findCoordinator } from './groups/membership.ts'
import { expand } from './memory-lines.ts'
import { produce } from './records/produce.ts'
import { ResponseMemory } from './response-memory.ts'
import { Login } from './sasl.ts'

export const requestBytesMax = 100 * 1024 * 1024
/** Only Produce may be larger. The subscriptions and assignments of a group decode to many times their size. */
const controlRequestBytesMax = 16 * 1024 * 1024
/** The memory that a queued request holds besides its bytes. */
const requestOverheadBytes = 256
/** About how many times its size a request takes once it is decoded. */
const decodedFactor = 16
const noResponse = Buffer.alloc(0)
/** The response to a raw SASL token: a frame of no bytes. */
const emptyFrame = Buffer.alloc(4)

/** A frame is decoded only when it starts, because its meaning depends on the SASL state at that point. */
type Request = Buffer | Malformed

export class KafkaConnection implements PipelineProtocol<Request>, ClientConnection {
  readonly pipeline: Pipeline<Request>
  readonly host: string
  readonly order = new CallOrder()
  readonly closedSignal: AbortSignal
  readonly interruptSignal: AbortSignal
  readonly abandonedSignal: AbortSignal
  readonly sasl: Login
  private readonly connection: Connection
  private readonly options: ProtocolOptions
  private readonly onClosed = new AbortController()
  private readonly onInterrupt = new AbortController()
  private readonly onAbandoned = new AbortController()
  /** The client ID of the latest request. `name` is the same with one character per byte. */
  private client: { readonly id: string | null; readonly name: string } = { id: null, name: '' }
  /** Null after an invalid size, when the start of the next frame is unknown. */
  private frames: FrameSplitter | null = new FrameSplitter()

  constructor(connection: Connection, options: ProtocolOptions) {
    this.connection = connection
    this.options = options
    this.host = connection.socket.remoteAddress ?? ''
    this.sasl = new Login(connection.credentials)
    this.closedSignal = this.onClosed.signal
    this.interruptSignal = this.onInterrupt.signal
    this.abandonedSignal = this.onAbandoned.signal
    // Every partition of every request in flight may listen.
    setMaxListeners(0, this.closedSignal, this.interruptSignal, this.abandonedSignal)
    this.pipeline = new Pipeline(connection, this, options.clock)
  }

  parse(chunk: Buffer): number {
    const { frames } = this
    if (frames === null) return 0
    frames.push(chunk)
    try {
      for (let frame = frames.next(requestBytesMax); frame !== null; frame = frames.next(requestBytesMax))
        this.pipeline.enqueue(frame, frame.length + requestOverheadBytes)
      return frames.heldBytes
    } catch (error) {
      if (!(error instanceof Malformed)) throw error
      this.frames = null
      this.pipeline.enqueue(error, 0)
      return 0
    }
  }

  get pacedRead(): Connection['pacedRead'] {
    return this.connection.pacedRead
  }

  concurrencyOf(request: Request): ConcurrencyClass {
    if (request instanceof Malformed || request.length < 2 || this.sasl.state !== 'idle')
      return exclusiveClass
    return apis.get(request.readInt16BE())?.concurrency ?? exclusiveClass
  }

  passesHold(request: Request): boolean {
    if (request instanceof Malformed || request.length < 2 || this.sasl.state !== 'idle') return true
    const api = apis.get(request.readInt16BE())
    return api === undefined || api.isPublic === true || api === findCoordinator
  }

  start(request: Request, respond: (response: ResponseParts) => void): void {
    const memory = new ResponseMemory(this.connection, this.options.clock)
    const finish = (response: ResponseParts) => {
      memory.release()
      respond(response)
    }
    this.serve(request, memory).then(finish, error => {
      // The protocol has no error response that is independent of the API, so Kafka also closes the connection.
      if (error instanceof Malformed) this.close(`invalid Kafka request: ${error.message}`)
      else this.close(this.failureOf(error, 'cluster').errorMessage)
      finish(noResponse)
    })
  }

  newTrace(): Trace {
    const trace = new Trace('kafka', this.connection.from, this.sasl.principal.user, this.client.name)
    trace.shareWaitMs = this.connection.costs.takeShareWaitMs()
    return trace
  }

  charge(bytes: number): void {
    this.pipeline.charge(bytes)
  }

  get isOverBudget(): boolean {
    return this.connection.isOverBudget
  }

  close(reason: string): void {
    this.connection.reportDenied('connection', reason)
    this.pipeline.end()
  }

  report(api: string, reason: string): void {
    this.connection.reportDenied(api, reason)
  }

  async readAhead(): Promise<void> {
    const { pipeline } = this
    const { pauses } = this.connection
    // A blocked pipeline keeps reading. Otherwise further requests would stay in the socket, and hide a close that follows them.
    const { isExclusive } = pipeline
    if (isExclusive) pipeline.setBlocked(true)
    // If a close has arrived with the request, the event loop's next poll for I/O reports it. That poll lies between these two waits.
    await setImmediate()
    await setImmediate()
    while (pauses?.isWaking === true) await new Promise<void>(resume => pauses.hold(resume))
    if (isExclusive) pipeline.setBlocked(false)
  }

  rejectIfAbandoned(): Promise<void> | undefined {
    const { abandonedSignal } = this
    if (!abandonedSignal.aborted && this.connection.pauses?.isWaking !== true) return undefined
    return (abandonedSignal.aborted ? Promise.resolve() : this.readAhead()).then(() => {
      if (abandonedSignal.aborted)
        throw new KafkaError('REQUEST_TIMED_OUT', 'the client has left while this node was paused')
    })
  }

  interrupt(): void {
    // The pipeline calls `abandoned` only if requests are waiting in it, but a running request may not have taken effect yet either.
    if (!this.interruptSignal.aborted && this.connection.pauses?.isWaking === true) this.abandoned()
    this.onInterrupt.abort()
  }

  abandoned(): void {
    this.onAbandoned.abort()
  }

  gone(): void {
    this.onClosed.abort()
  }

  closed(): void {
    this.onClosed.abort()
  }

  private async serve(frame: Request, memory: ResponseMemory): Promise<ResponseParts> {
    if (frame instanceof Malformed) throw frame
    if (this.sasl.state === 'raw-token') {
      await this.sasl.authenticate(frame)
      return emptyFrame
    }
    const reader = new KafkaReader(frame)
    const header = readHeader(reader)
    const api = apis.get(header.key)
    if (api === undefined) throw new Malformed(`API key ${header.key} is not supported`)
    const { schema } = api
    const context = this.contextOf(api, header, memory)
    const [min, max] = schema.versions
    if (header.version < min || header.version > max) {
      const errorMessage = `${schema.name} version ${header.version} is not supported: expected ${min} to ${max}`
      if (schema.key !== apiVersionsKey) throw new Malformed(errorMessage)
      // A newer client learns our versions from a response of version 0 (KIP-511).
      const response = api.reject({}, { errorCode: errorCodes.UNSUPPORTED_VERSION, errorMessage }, context)
      return this.encoded(schema, { ...header, version: 0 }, response)
    }
    if (this.sasl.state === 'token' && api.isPublic !== true)
      throw new KafkaError('ILLEGAL_SASL_STATE', `${schema.name} was sent in the middle of a SASL exchange`)
    if (api !== produce && frame.length > controlRequestBytesMax)
      throw new Malformed(
        `it has ${frame.length} bytes, and the limit for ${schema.name} is ${controlRequestBytesMax}`,
      )
    // Requests that overlap must start in order, so only a request that runs alone can pause here.
    const request =
      frame.length > incrementBytes && api.concurrency === undefined
        ? await expand(this.options.clock, {
            name: 'a Kafka request',
            bytes: decodedFactor * frame.length,
            start: () => readLargeRequest(reader, schema, header.version),
          })
        : readRequest(reader, schema, header.version)
    // A producer with acks=0 expects no response, so closing the connection does not mean that it has abandoned its request.
    if (this.abandonedSignal.aborted && !(api === produce && (request as { acks: number }).acks === 0))
      return noResponse
    if (api.mayWait === true) this.pipeline.noteWaiting()
    const { clock, measured } = this.options
    const startedMs = clock.now()
    let response: unknown
    try {
      // FindCoordinator reads no data, so it is served during a restore. A kafkajs consumer stops permanently if FindCoordinator fails, but
      // survives errors from the coordinator itself.
      const passesHold = api === findCoordinator
      if (api.isPublic !== true)
        this.connection.admit(context.principal, 'client', `call ${schema.name}`, passesHold)
      response = await (api.isWide === true
        ? memory.build(api.handle.bind(api, request, context), this.closedSignal)
        : api.handle(request, context))
    } catch (error) {
      if (hasCode(error, 'UNAUTHENTICATED', 'GROUP_FULL', 'GROUPS_FULL', 'TRANSACTIONS_FULL'))
        this.report(schema.name, error.message)
      // Once the restore ends, a later batch on this connection would overtake the rejected one (records/producer-starts.ts).
      if (api === produce && hasCode(error, 'RESTORING')) this.close(error.message)
      response = api.reject(request, context.failureOf(error), context)
    }
    measured?.kafkaRequests.observe(schema.name, clock.now() - startedMs)
    return response === null ? noResponse : this.encoded(schema, header, response)
  }

  private encoded(schema: ApiSchema, header: RequestHeader, response: unknown): Buffer[] | Promise<Buffer[]> {
    return turnBudgetOf(this.options.clock).run('a Kafka response', encodeResponse(schema, header, response))
  }

  private contextOf(api: Api, { version, clientId }: RequestHeader, memory: ResponseMemory): RequestContext {
    const { options, sasl } = this
    if (clientId !== this.client.id) this.client = { id: clientId, name: toLatin1(fromUtf8(clientId ?? '')) }
    return {
      version,
      clientId,
      // Getters, so that a client that is about to log in does not first appear as anonymous in the audit stream.
      get principal() {
        return sasl.principal
      },
      get service() {
        return sasl.principal.service
      },
      options,
      connection: this,
      memory,
      brokers: () => this.brokers(),
      failureOf: (error, resource = api.resource) => this.failureOf(error, resource),
    }
  }

  private brokers(): BrokerView {
    const { node } = this.options
    const { socket, addressKind } = this.connection
    const addressOf = (member: NodeStatus | null) =>
      member === null
        ? { host: socket.localAddress ?? '', port: socket.localPort ?? 0 }
        : splitAddress(advertisedAddress(member, addressKind))
    return new BrokerView(node.status(), node.nodeId, addressOf, isCutOff(node))
  }

  private failureOf(error: unknown, resource: Resource): Failure {
    const failure = expectedFailure(error, resource)
    if (failure !== null) return failure
    this.options.onUnexpected(error)
    return {
      errorCode: errorCodes.UNKNOWN_SERVER_ERROR,
      errorMessage: unexpectedErrorText,
    }
  }
}
