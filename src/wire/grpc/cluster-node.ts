/**
 * clusterpb.ClusterNode: decodes requests into calls of the node and encodes their results. The layers below decide
 * what a command means and where it runs.
 */

import { setMaxListeners } from 'node:events'
import { crc32 } from '@node-rs/crc32'
import { shardCountMax } from '../../base/api/slot.ts'
import { invalid, type RoundhouseError } from '../../base/errors.ts'
import {
  AtomicResponse,
  ClusterNodeService,
  type CommandRequest,
  CommandResponse,
  HeartbeatRequest,
  HeartbeatResponse,
} from '../../base/gen/clusterpb/cluster.ts'
import { disposable, dispose } from '../../base/lib/disposable.ts'
import { turnBudgetOf } from '../../base/lib/turn-budget.ts'
import { encodeMessage, toSafeInteger } from '../../base/net/grpc/proto-io.ts'
import type { Respond } from '../../base/net/grpc/server-call.ts'
import { factsOf, isExpected } from '../../base/net/grpc/status.ts'
import {
  type Call,
  type CallReceiver,
  type CallResult,
  execute,
  type Session,
} from '../../cluster/node/ports.ts'
import { CallChain } from '../../cluster/node/routing/call-chain.ts'
import { CallOrder } from '../../cluster/node/routing/call-order.ts'
import type { Service } from '../../cluster/node/service.ts'
import { Trace } from '../../cluster/node/slow-log/trace.ts'
import { requireRedisForm } from '../../core/commands/redis/call.ts'
import { commands } from '../../core/commands/table.ts'
import { type Caller, requireIdentity, requireNode } from '../auth/caller.ts'
import type { Principal } from '../auth/principal.ts'
import {
  argsOf,
  decodeRequest,
  encodeResponse,
  type RequestedCall,
  readRequest,
  readTransfer,
  writeChunk,
  writeErrorResponse,
} from '../peer/call-codec.ts'
import { readMembers, writeMember } from '../peer/member-codec.ts'
import { requireRelease } from '../peer/old-releases.ts'
import type { CallMemory } from '../shared/connections.ts'
import { mayBlock } from '../shared/lanes.ts'
import { encodeInTurns, isLong } from '../shared/long-replies.ts'
import { ShardFinder } from '../shared/look-ahead.ts'
import { type ArrivedAtomic, decodeAtomic, executeBatch, readAtomic } from './atomic.ts'
import type { Call as GrpcCall, Handlers } from './call.ts'
import type { CommandMethod, UnaryArrival } from './calls.ts'
import { timeLeftMs } from './deadline.ts'
import { grpcLimits } from './limits.ts'
import { encodeAtomicResponse, encodeLongResponse } from './long-responses.ts'
import { type Arrived, rawMethod } from './method.ts'
import { OrderedWindow } from './ordered-window.ts'
import type { Serving } from './serving.ts'
import { traceOf } from './trace.ts'

export const clusterNodeMethods = {
  heartbeat: rawMethod(ClusterNodeService.heartbeat, HeartbeatRequest),
  runCommand: rawMethod(ClusterNodeService.runCommand, decodeRequest),
  atomic: rawMethod(ClusterNodeService.atomic, decodeAtomic),
  streamAtomic: rawMethod(ClusterNodeService.streamAtomic, decodeAtomic),
  // A snapshot chunk counts toward the window before it is read, so a few large ones fill the window.
  streamCommand: rawMethod(ClusterNodeService.streamCommand, decodeRequest, it => it.transfer?.length ?? 0),
}

const windowLimits = { requestsMax: grpcLimits.windowRequestsMax, bytesMax: grpcLimits.windowBytesMax }

type Unary<Message> = GrpcCall<Arrived<Message>>
type CommandStream = GrpcCall<Arrived<CommandRequest>>

interface StreamOrder {
  readonly calls: CallOrder
  /** The latest chain with each number. */
  readonly chains: Map<number, CallChain>
}

export class ClusterNodeHandlers {
  private readonly serving: Serving
  private readonly shards: ShardFinder

  constructor(serving: Serving) {
    this.serving = serving
    this.shards = new ShardFinder(serving.options.node)
  }

  handlers(): Handlers<typeof clusterNodeMethods> {
    return {
      heartbeat: this.serving.unary(exchangeHeartbeats),
      runCommand: (call, callback) => this.runCommand(arrivalOf(call), callback),
      atomic: this.serving.admitted('ATOMIC', (message, call) => this.runAtomic(message, call)),
      streamAtomic: stream => this.streamAtomic(stream),
      streamCommand: stream => this.streamCommand(stream),
    }
  }

  /** The fast path for uncompressed RunCommand calls. */
  commandMethod(): CommandMethod<CommandRequest> {
    const { path, requestDeserialize } = clusterNodeMethods.runCommand
    return { path, deserialize: requestDeserialize, serve: (call, respond) => this.runCommand(call, respond) }
  }

  private runCommand(arrival: UnaryArrival<CommandRequest>, reply: Respond): void {
    const { serving } = this
    const { memory } = arrival
    const { service, caller } = arrival.principal
    const { message, error } = arrival.request
    if (message === null) {
      serving.fail(reply, memory, error)
      return
    }
    const run = () => {
      const end = (outcome: CallResult | Error) => {
        if (!(outcome instanceof Error) && isLong(outcome.reply)) {
          serving.respond(reply, memory, () => this.encode(outcome, message.id, memory))
          return memory.ended()
        }
        memory.ended()
        if (outcome instanceof Error) return serving.fail(reply, memory, outcome)
        let bytes: Buffer
        try {
          bytes = encodeResponse(outcome, message.id)
        } catch (error) {
          return serving.fail(reply, memory, error)
        }
        memory.responded(bytes.length)
        reply(null, bytes)
      }
      memory.markRunning()
      try {
        if (message.transfer !== undefined) throw misplacedTransfer()
        const requested = readRequest(message, serving.options.isKeyed)
        requireForwarder(caller, requested)
        if (!arrival.isGokv) requireRedisForm(requested.command, requested.args)
        const call = new UnaryCall(requested, serving.timeoutMs(arrival), arrival, end)
        call.callerTimeoutMs = callerTimeoutOf(arrival.deadlineMs, message.startWithinMs)
        service.submit(call, call)
      } catch (error) {
        end(error as Error)
      }
    }
    const name = message.command.toUpperCase()
    if (mayBlock(name, () => argumentsOf(message))) {
      run()
      return
    }
    arrival.lifetime = commands.get(name)?.access === 'read' ? 'client' : 'work'
    memory.admit(
      timeLeftMs(arrival.deadlineMs, serving.options.messageTimeoutMs),
      () => memory.takeShare(name, run),
      rejection => serving.fail(reply, memory, rejection),
    )
  }

  private streamAtomic(stream: Unary<ArrivedAtomic>): void {
    const inBand = (error: unknown) =>
      encodeMessage(AtomicResponse, { responses: [this.errorResponse(0n, error)], revision: 0n })
    const window = new OrderedWindow(stream, windowLimits, stream.memory, ({ message, error }) =>
      message === null ? inBand(error) : this.runAtomic(message, stream).catch(inBand),
    )
    this.serving.endAtShutdown(stream, status => window.finish(status))
    stream.once('cancelled', () => window.abandon())
  }

  private async runAtomic(
    message: ArrivedAtomic,
    { principal, deadlineMs, connection, memory, isGokv }: GrpcCall<unknown>,
  ): Promise<Buffer> {
    const { service } = principal
    const timeoutMs = Math.min(
      this.serving.timeoutMs({ deadlineMs }),
      message.timeoutMs || Number.POSITIVE_INFINITY,
    )
    const { clock, isKeyed } = this.serving.options
    const requested = await readAtomic(message, service, turnBudgetOf(clock), isKeyed, isGokv)
    const { command, args, database, session } = requested
    const call: Call = {
      command,
      args,
      database,
      session,
      read: 'linearizable',
      forward: true,
      hops: 0,
      shard: null,
      timeoutMs,
      callerTimeoutMs: callerTimeoutOf(deadlineMs, message.timeoutMs),
      trace: traceOf({ connection, principal, memory }),
    }
    const result = await (message.batch === true ? executeBatch(service, call) : execute(service, call))
    if (Buffer.isBuffer(result)) return result
    return encodeInTurns(clock, memory, result.reply, encodeAtomicResponse(result, requested.positions))
  }

  private encode(result: CallResult, id: bigint, memory: CallMemory): Buffer | Promise<Buffer> {
    const { reply } = result
    if (!isLong(reply)) return encodeResponse(result, id)
    return encodeInTurns(this.serving.options.clock, memory, reply, encodeLongResponse(result, reply, id))
  }

  private streamCommand(stream: CommandStream): void {
    let use: 'commands' | 'bulk' | null = null
    const [abort, interrupt] = [new AbortController(), new AbortController()]
    // Every call in the window may listen.
    setMaxListeners(0, abort.signal, interrupt.signal)
    const order: StreamOrder = { calls: new CallOrder(), chains: new Map() }
    const memory = stream.memory
    const handle = ({ message, error }: Arrived<CommandRequest>) => {
      if (message === null) return this.inBand(0n, error)
      use ??= message.transfer === undefined ? 'commands' : 'bulk'
      if (use === 'bulk') return this.chunk(message, stream.principal)
      if (!mayBlock(message.command.toUpperCase(), () => argumentsOf(message)))
        return this.command(message, stream, abort.signal, order)
      return untilInputEnds(abort.signal, interrupt.signal, (signal, onWait) =>
        this.command(message, stream, signal, order, onWait),
      )
    }
    const window = new OrderedWindow(stream, windowLimits, memory, handle, this.shardOf)
    this.serving.endAtShutdown(stream, status => window.finish(status))
    stream.once('inputEnded', () => interrupt.abort())
    stream.once('cancelled', () => {
      window.abandon()
      abort.abort()
    })
  }

  private readonly shardOf = ({ message }: Arrived<CommandRequest>): number | null => {
    if (message === null || message.transfer !== undefined || message.shard !== undefined || message.database)
      return null
    const key = message.keyBytes.length > 0 ? message.keyBytes : Buffer.from(message.key)
    const command = commands.get(message.command.toUpperCase())
    const count = 1 + message.args.length + message.textArgs.length
    return key.length === 0 ? null : this.shards.ofCall(command, key, count)
  }

  /** Never rejects. For each shard, this calls `execute` in the order of the requests, and the router preserves that order. */
  private command(
    message: CommandRequest,
    stream: CommandStream,
    signal: AbortSignal,
    order: StreamOrder,
    onWait?: () => void,
  ): Promise<Buffer> | Buffer {
    const { isKeyed } = this.serving.options
    const { service, caller } = stream.principal
    let chain: CallChain | undefined
    const fail = (error: unknown) => {
      chain?.noteFailure(error)
      return this.inBand(message.id, chain?.explain(error) ?? error)
    }
    try {
      if (message.transfer !== undefined) throw misplacedTransfer()
      chain = chainOf(message, order.chains)
      chain?.check()
      const requested = readRequest(message, isKeyed)
      requireForwarder(caller, requested)
      if (!stream.isGokv) requireRedisForm(requested.command, requested.args)
      // Copied field by field. In V8, a spread followed by more fields costs as much as the rest of the request path.
      const call: Call = {
        command: requested.command,
        args: requested.args,
        database: requested.database,
        session: requested.session,
        read: requested.read,
        forward: requested.forward,
        hops: requested.hops,
        shard: requested.shard,
        timeoutMs: this.serving.timeoutMs(stream),
        callerTimeoutMs: callerTimeoutOf(stream.deadlineMs, message.startWithinMs),
        signal,
        onWait,
        order: order.calls,
        chain,
        trace: traceOf(stream),
      }
      return execute(service, call)
        .then(result => this.encode(result, message.id, stream.memory))
        .catch(fail)
    } catch (error) {
      return fail(error)
    }
  }

  private chunk(message: CommandRequest, { service, caller }: Principal): Promise<Buffer> | Buffer {
    try {
      requireNode(caller, 'read snapshots')
      if (message.transfer === undefined) throw misplacedTransfer()
      return service
        .readChunk(readTransfer(message.transfer))
        .then(bytes => {
          const response = encodeMessage(CommandResponse, writeChunk(bytes, crc32(bytes)))
          dispose(bytes)
          return disposable(response)
        })
        .catch((error: unknown) => this.inBand(message.id, error))
    } catch (error) {
      return this.inBand(message.id, error)
    }
  }

  private inBand(id: bigint, error: unknown): Buffer {
    return encodeMessage(CommandResponse, this.errorResponse(id, error))
  }

  private errorResponse(id: bigint, error: unknown): CommandResponse {
    if (!isExpected(error)) this.serving.options.onUnexpected(error)
    const { text, code, leader } = factsOf(error)
    return writeErrorResponse(id, text, code === '' ? 'INTERNAL' : code, leader)
  }
}

function chainOf(
  { chain: number, continuesChain }: CommandRequest,
  chains: StreamOrder['chains'],
): CallChain | undefined {
  if (number === undefined) return undefined
  if (number > shardCountMax) throw invalid('chain', `a number from 0 to ${shardCountMax}`)
  const chain = (continuesChain === true ? chains.get(number) : undefined) ?? new CallChain()
  chains.set(number, chain)
  return chain
}

/**
 * Runs a blocking call. A client that has ended its input may be gone, so the end of the input cancels the call, but only once the call has
 * to wait.
 */
async function untilInputEnds(
  canceled: AbortSignal,
  inputEnded: AbortSignal,
  run: (signal: AbortSignal, onWait: () => void) => Promise<Buffer> | Buffer,
): Promise<Buffer> {
  const call = new AbortController()
  const end = () => call.abort()
  const endWith = (signal: AbortSignal) => (signal.aborted ? end() : signal.addEventListener('abort', end))
  endWith(canceled)
  try {
    return await run(call.signal, () => endWith(inputEnded))
  } finally {
    for (const signal of [canceled, inputEnded]) signal.removeEventListener('abort', end)
  }
}

function exchangeHeartbeats(
  request: HeartbeatRequest,
  service: Service,
  _: unknown,
  call: GrpcCall<unknown>,
): Buffer {
  const { self, peers, clusterId, wallMs, clusterMs } = request
  requireIdentity(call.principal.caller, self?.nodeId ?? '')
  const view = readMembers(self, peers)
  requireRelease(view[0]?.version)
  const response = service.heartbeat({
    clusterId,
    view,
    wallMs: toSafeInteger(wallMs, 'wall_ms'),
    clusterMs: toSafeInteger(clusterMs, 'cluster_ms'),
  })
  return encodeMessage(HeartbeatResponse, {
    clusterId: response.clusterId,
    peers: response.view.map(writeMember),
    wallMs: BigInt(response.wallMs),
    clusterMs: BigInt(response.clusterMs),
  })
}

/** Adapts a compressed RunCommand call, which does not take the fast path. */
function arrivalOf(call: Unary<CommandRequest>): UnaryArrival<CommandRequest> {
  const { request, principal, memory, deadlineMs, isGokv } = call
  return {
    request,
    principal,
    memory,
    from: call.connection.from,
    deadlineMs,
    isGokv,
    get wasCanceled() {
      return call.isCanceled
    },
    get lifetime() {
      return call.lifetime
    },
    set lifetime(lifetime) {
      call.lifetime = lifetime
    },
    onCanceled: run => void call.once('cancelled', run),
  }
}

function argumentsOf(request: CommandRequest): readonly Buffer[] {
  const args = argsOf(request)
  return request.key === '' ? args : [Buffer.from(request.key), ...args]
}

/** Only a node may send a hop count or name the shard of a call. */
function requireForwarder(caller: Caller | null, { hops, shard }: RequestedCall): void {
  if (hops > 0 || shard !== null) requireNode(caller, 'forward calls')
}

function misplacedTransfer(): RoundhouseError {
  return invalid('transfer', 'a dedicated stream that starts with the transfer request')
}

/**
 * A call whose signal is created on demand. An AbortController costs a tenth of a whole call, and most calls never use
 * it. Copy this object field by field, because a spread would lose the signal.
 */
class UnaryCall implements Call, CallReceiver {
  readonly command: string
  readonly args: Call['args']
  readonly database: number | undefined
  readonly session: Session | null
  readonly read: Call['read']
  readonly forward: boolean
  readonly hops: number
  readonly shard: number | null
  readonly timeoutMs: number
  callerTimeoutMs: number | undefined
  readonly trace: Trace
  /** Every call ends with a cancellation event, which means nothing after the response. */
  private hasResponded = false
  private readonly end: CallReceiver['receive']
  private readonly arrival: UnaryArrival<CommandRequest>
  private controller: AbortController | null = null

  constructor(
    requested: RequestedCall,
    timeoutMs: number,
    arrival: UnaryArrival<CommandRequest>,
    end: UnaryCall['end'],
  ) {
    this.end = end
    this.command = requested.command
    this.args = requested.args
    this.database = requested.database
    this.session = requested.session
    this.read = requested.read
    this.forward = requested.forward
    this.hops = requested.hops
    this.shard = requested.shard
    this.timeoutMs = timeoutMs
    this.trace = new Trace('grpc', arrival.from, arrival.principal.user, '', arrival.memory.costs)
    this.arrival = arrival
  }

  receive(outcome: CallResult | Error): void {
    this.hasResponded = !(outcome instanceof Error)
    this.end(outcome)
  }

  get signal(): AbortSignal {
    if (this.controller === null) {
      const controller = new AbortController()
      // Each part of a call that is scattered over shards may listen.
      setMaxListeners(0, controller.signal)
      this.controller = controller
      if (this.arrival.wasCanceled) controller.abort()
      else this.arrival.onCanceled(() => this.hasResponded || controller.abort())
    }
    return this.controller.signal
  }
}

/** `requestedMs` is the request's own limit. Zero means none. */
function callerTimeoutOf(deadlineMs: number, requestedMs = 0): number | undefined {
  const leftMs = timeLeftMs(deadlineMs, requestedMs || Number.POSITIVE_INFINITY)
  return leftMs === Number.POSITIVE_INFINITY ? undefined : leftMs
}
