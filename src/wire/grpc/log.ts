/**
 * log.v1.Log, compatible with Proglog's service. A request that names no stream uses `default`, and one that names no
 * partition uses partition 0.
 */

import { setMaxListeners } from 'node:events'
import { invalid, RoundhouseError } from '../../base/errors.ts'
import {
  ConsumeRequest,
  From,
  GetServersRequest,
  GetServersResponse,
  LogService,
} from '../../base/gen/log/v1/log.ts'
import { type Bytes, fromUtf8, toUtf8 } from '../../base/lib/bytes.ts'
import { fanOutLimits } from '../../base/lib/fan-out.ts'
import { turnBudgetOf } from '../../base/lib/turn-budget.ts'
import { encodeMessage, toSafeInteger } from '../../base/net/grpc/proto-io.ts'
import type { GrpcStatus } from '../../base/net/grpc/status.ts'
import { execute, plainCall, type Session } from '../../cluster/node/ports.ts'
import { CallOrder } from '../../cluster/node/routing/call-order.ts'
import type { Service } from '../../cluster/node/service.ts'
import { type Batch, offsetAt } from '../../cluster/node/streams/ports.ts'
import type { PartitionLocation } from '../../core/metadata/partition-slots.ts'
import { defaultStream } from '../../core/metadata/streams.ts'
import { callLimits } from '../peer/call-codec.ts'
import { advertisedAddress } from '../shared/advertised.ts'
import { type FollowOptions, follow, type Position, startOf } from '../shared/follow.ts'
import type { Call, Handlers } from './call.ts'
import { grpcLimits } from './limits.ts'
import {
  type ArrivedBatch,
  encodeBatchResponse,
  encodeProduced,
  encodeRecordResponse,
  produceRequestType,
} from './log-codec.ts'
import { type Arrived, rawMethod } from './method.ts'
import { OrderedWindow } from './ordered-window.ts'
import { PacedWriter } from './paced-writer.ts'
import type { Serving } from './serving.ts'
import { traceOf } from './trace.ts'

export const logMethods = {
  produce: rawMethod(LogService.produce, produceRequestType),
  consume: rawMethod(LogService.consume, ConsumeRequest),
  consumeStream: rawMethod(LogService.consumeStream, ConsumeRequest),
  produceStream: rawMethod(LogService.produceStream, produceRequestType),
  getServers: rawMethod(LogService.getServers, GetServersRequest),
}

export const logLimits = {
  /** The default and the maximum size of one read and response. gRPC clients accept 4 MiB by default. */
  readBytes: 512 * 1024,
  readBytesMax: 3 * 1024 * 1024,
  /** ConsumeStream calls per node. */
  consumersMax: 10_000,
} as const

/** A response is only two numbers, so a producer can use the whole window from the start. */
const windowLimits = {
  requestsMax: grpcLimits.windowRequestsMax,
  bytesMax: grpcLimits.windowBytesMax,
  responseBytes: 64,
}

type ProduceStream = Call<Arrived<ArrivedBatch>>

export class LogHandlers {
  private readonly serving: Serving
  private consumers = 0

  constructor(serving: Serving) {
    this.serving = serving
  }

  handlers(): Handlers<typeof logMethods> {
    return {
      produce: this.serving.admitted<ArrivedBatch>('Produce', (message, call) =>
        call.principal.service.streams
          .produce(this.batchOf(message, call, signalOf(call)))
          .then(encodeProduced),
      ),
      consume: this.serving.admitted<ConsumeRequest>('Consume', (message, call) =>
        this.consume(message, call),
      ),
      consumeStream: this.serving.streaming((...args) => this.consumeStream(...args)),
      produceStream: stream => this.produceStream(stream),
      getServers: this.serving.admitted<GetServersRequest>(
        'GetServers',
        async ({ stream, partition }, call) => {
          const { streams } = call.principal.service
          // Looking up the leader of `default` must not create that stream.
          const isDefault = (stream === '' || stream === defaultStream) && partition === 0
          if (!isDefault) await streams.find(stream, partition)
          return encodeMessage(GetServersResponse, {
            servers: streams.servers(stream, partition).map(server => ({
              id: server.nodeId,
              rpcAddr: advertisedAddress(server, call.connection.addressKind),
              isLeader: server.isLeader,
            })),
          })
        },
      ),
    }
  }

  // --- Producing ----------------------------------------------------------------------------------------------------

  private batchOf(message: ArrivedBatch, call: Call<unknown>, signal: AbortSignal, order?: CallOrder): Batch {
    const { stream, partition, records, acks } = message
    if (acks !== 0)
      throw invalid(`acks ${acks}`, '0 (ALL), which acknowledges a record once it is durable on a majority')
    const timeoutMs = this.serving.timeoutMs(call)
    const trace = traceOf(call)
    const batch = { stream, partition, records, session: readSession(message), timeoutMs, signal, trace }
    return order === undefined ? batch : { ...batch, order }
  }

  private produceStream(stream: ProduceStream): void {
    const abort = new AbortController()
    // Every batch in the window listens.
    setMaxListeners(0, abort.signal)
    const order = new CallOrder()
    let started = 0
    /**
     * The first batch that failed. Earlier batches continue. Later ones do not start, because they would be out of
     * order.
     */
    let failedAt = Number.POSITIVE_INFINITY
    let isGone = false
    const reject = (number: number, error: unknown): GrpcStatus => {
      failedAt = Math.min(failedAt, number)
      return this.serving.statusOf(error)
    }
    const memory = stream.memory
    const window = new OrderedWindow(stream, windowLimits, memory, ({ message, error }) => {
      const number = started++
      if (message === null) return reject(number, error)
      // The call ends with the first error.
      if (failedAt < number) return noResponse
      const isCanceled = () => isGone || failedAt < number
      try {
        const batch = { ...this.batchOf(message, stream, abort.signal, order), isCanceled }
        return stream.principal.service.streams
          .produce(batch)
          .then(encodeProduced)
          .catch(failure => {
            abort.abort()
            return reject(number, failure)
          })
      } catch (rejection) {
        return reject(number, rejection)
      }
    })
    this.serving.endAtShutdown(stream, status => window.finish(status))
    stream.once('cancelled', () => {
      isGone = true
      window.abandon()
      abort.abort()
    })
  }

  // --- Consuming ----------------------------------------------------------------------------------------------------

  /** Reads once. Only the leader may report that there is no record, because another replica may lag. */
  private async consume(message: ConsumeRequest, call: Call<unknown>): Promise<Buffer> {
    const { service } = call.principal
    const { streams } = service
    const location = await locationOf(service, message)
    const from = await startOf(streams, location, this.positionOf(service, message))
    const bytesWanted = message.batches ? readBytesOf(message) : 1
    const trace = traceOf(call)
    const signal = signalOf(call)
    const { linearizable: isLinearizable } = message
    const found = await call.connection.pacedRead(bytesWanted, signal, async bytesMax => {
      const options = { bytesMax, timeoutMs: this.serving.timeoutMs(call), signal, trace }
      const first = await streams.read(location, from, { ...options, isLinearizable })
      if (first.stored.length > 0 || isLinearizable) return first
      return await streams.read(location, from, { ...options, isLinearizable: true })
    })
    const { stored, start, visibleEnd: end } = found
    if (stored.length === 0) {
      const what = `${location.stream}/${location.partition}`
      throw new RoundhouseError('OFFSET_OUT_OF_RANGE', { what, offset: from, start, end, next: found.end })
    }
    const around = { ...found, end, streamId: location.id }
    const offsetOf = (i: number) => offsetAt(found, from, i)
    if (!message.batches) return encodeRecordResponse(stored.view(0), offsetOf(0), around)
    const max = toSafeInteger(message.maxRecords, 'max_records')
    return encodeBatchResponse(stored.views(max === 0 ? stored.length : max), offsetOf, around)
  }

  /** Follows a partition as fast as the client reads. */
  private async consumeStream(
    message: ConsumeRequest,
    call: Call<unknown>,
    signal: AbortSignal,
  ): Promise<void> {
    const { consumersMax } = logLimits
    if (this.consumers >= consumersMax)
      throw new RoundhouseError('OVERLOADED', { what: 'consumers at this node', max: consumersMax })
    this.consumers++
    signal.addEventListener('abort', () => this.consumers--)
    const { service } = call.principal
    const { streams } = service
    const position = this.positionOf(service, message)
    const recordsMax = toSafeInteger(message.maxRecords, 'max_records') || Number.POSITIVE_INFINITY
    const writer = new PacedWriter(call, true)
    const location = await locationOf(service, message)
    const reading = {
      streams,
      budget: turnBudgetOf(this.serving.options.clock),
      signal,
      pacedRead: call.connection.pacedRead,
      bytesMax: readBytesOf(message),
      timeoutMs: this.serving.options.messageTimeoutMs,
      newTrace: () => traceOf(call),
      idleMs: message.idleMs ?? null,
      // Everything that was acknowledged before the call lies below this offset.
      promisedEnd: message.linearizable ? (await streams.rangeOf(location)).visibleEnd : 0,
    }
    let sent = 0
    for await (const next of follow(reading, location, await startOf(streams, location, position))) {
      if (next.kind === 'gap') {
        // Retention may have run since the start was looked up. Any other gap is the client's to handle.
        if (sent === 0 && position.kind === 'earliest') continue
        throw next.error
      }
      const stored = next.found.stored.views(recordsMax - sent)
      const { start, visibleEnd: end, lagMs } = next.found
      const partition = { start, end, lagMs, streamId: location.id }
      if (message.batches) await writer.write(encodeBatchResponse(stored, next.offsetOf, partition))
      else
        await writeEach(call, writer, reading, stored, i =>
          encodeRecordResponse(stored[i]!, next.offsetOf(i), partition),
        )
      sent += stored.length
      if (sent >= recordsMax) break
    }
  }

  /** If the request names a group and no position, reading starts at the group's offset. Throws INVALID_ARGUMENT. */
  private positionOf(service: Service, message: ConsumeRequest): Position {
    const { group, from, offset } = message
    if (group === '' || from !== From.OFFSET || offset !== 0n) return positionOf(message)
    const { messageTimeoutMs } = this.serving.options
    return {
      kind: 'committed',
      offsetOf: async ({ id, partition }) => {
        const args = [fromUtf8(group), fromUtf8(String(id))]
        const { reply } = await execute(service, plainCall('GROUP.OFFSETS', args, messageTimeoutMs))
        if (reply.kind !== 'list') return null
        const found = reply.items.find(({ key }) => toUtf8(key!) === `${id} ${partition}`)
        return found === undefined ? null : Number(toUtf8(found.value!))
      },
    }
  }
}

/** Sends one message per record. The records that wait meanwhile count toward the call's memory. */
async function writeEach(
  { memory }: Call<unknown>,
  writer: PacedWriter,
  { budget, signal }: FollowOptions,
  stored: readonly Bytes[],
  encode: (i: number) => Buffer,
): Promise<void> {
  let restBytes = stored.reduce((sum, { length }) => sum + length, 0)
  for (let i = 0; i < stored.length && !signal.aborted; i++) {
    const hasCapacity =
      writer.write(encode(i)) ??
      ((i + 1) % fanOutLimits.incrementItems === 0 ? budget.pause('sending records') : null)
    restBytes -= stored[i]!.length
    if (hasCapacity === null) continue
    memory.add(restBytes)
    await hasCapacity
    memory.add(-restBytes)
  }
}

function locationOf(
  { streams }: Service,
  { stream, partition, streamId }: ConsumeRequest,
): Promise<PartitionLocation> {
  return streams.find(stream, partition, toSafeInteger(streamId, 'stream_id'))
}

/** A placeholder for requests behind an error in the window. It is never sent. */
const noResponse = Buffer.alloc(0)

function readSession({ session: id, sequence, ackedBelow }: ArrivedBatch): Session | null {
  if (id.length === 0) return null
  const { sessionBytes } = callLimits
  if (id.length !== sessionBytes) throw invalid(`session of ${id.length} bytes`, `${sessionBytes} bytes`)
  if (sequence === 0n) throw invalid('sequence 0', 'an integer of at least 1')
  return {
    id,
    sequence: toSafeInteger(sequence, 'sequence'),
    ackedBelow: toSafeInteger(ackedBelow, 'acked_below'),
  }
}

function positionOf({ from, offset, timestampMs }: ConsumeRequest): Position {
  switch (from) {
    case From.OFFSET:
      return { kind: 'offset', offset: toSafeInteger(offset, 'offset') }
    case From.EARLIEST:
      return { kind: 'earliest' }
    case From.LATEST:
      return { kind: 'latest' }
    case From.TIMESTAMP:
      return { kind: 'time', timestampMs: toSafeInteger(timestampMs, 'timestamp_ms') }
    default:
      throw invalid(`from ${from}`, '0 (OFFSET), 1 (EARLIEST), 2 (LATEST) or 3 (TIMESTAMP)')
  }
}

function readBytesOf({ maxBytes }: ConsumeRequest): number {
  return maxBytes === 0 ? logLimits.readBytes : Math.min(maxBytes, logLimits.readBytesMax)
}

function signalOf(call: Call<unknown>): AbortSignal {
  const controller = new AbortController()
  if (call.isCanceled) controller.abort()
  else call.once('cancelled', () => controller.abort())
  return controller.signal
}
