/**
 * The server side of Peer.Calls; peer/call-stream.ts is the client side. Each forwarded call is charged to the
 * connection and waits for space like any other call. The stream ends when the sender has ended it and every call has
 * its response.
 */
import type { Outcome } from '../../commands/machine/packed-calls.ts'
import { RoundhouseError } from '../../errors.ts'
import { isExpected, statusOf } from '../../net/grpc/status.ts'
import type { Call } from '../../node/ports.ts'
import { decodeCalls, inFlightCallsMax, PackedWriter } from '../../peer/call-messages.ts'
import type { CallMemory } from '../shared/connections.ts'
import type { ProtocolOptions } from '../shared/options.ts'
import { startCall } from '../shared/start-call.ts'
import type { Call as GrpcCall } from './call.ts'

type CallsStream = GrpcCall<Buffer>

/** A call whose response has not been sent. */
interface HeldCall {
  readonly memory: CallMemory
  /** Its index in `held`. */
  at: number
}

interface Response {
  readonly id: number
  readonly outcome: Outcome
  readonly call: HeldCall
}

export class PeerCalls {
  private readonly stream: CallsStream
  private readonly options: ProtocolOptions
  /** In no order. A Set would keep finished calls from being collected (lib/busy-map.ts). */
  private readonly held: HeldCall[] = []
  private pending = 0
  private responses: Response[] = []
  private isEnding = false

  constructor(stream: CallsStream, options: ProtocolOptions) {
    this.stream = stream
    this.options = options
  }

  serve(): void {
    const { stream } = this
    stream.on('data', (message: Buffer) => this.received(message))
    stream.once('end', () => {
      this.isEnding = true
      this.flush()
    })
    stream.once('close', () => {
      for (const { memory } of [...this.held]) memory.close()
    })
    // The headers tell the sender that the stream was accepted.
    stream.sendHeaders()
  }

  private received(message: Buffer): void {
    this.stream.memory.handOver()
    try {
      const calls = decodeCalls(message)
      if (this.pending + calls.length > inFlightCallsMax)
        throw new RoundhouseError('OVERLOADED', {
          what: 'calls in flight on one stream',
          max: inFlightCallsMax,
        })
      for (const { id, call, bytes } of calls) this.start(id, call, bytes)
    } catch (error) {
      if (!isExpected(error)) this.options.onUnexpected(error)
      this.stream.fail(statusOf(error))
    }
  }

  private start(id: number, call: Call, bytes: number): void {
    const { messageTimeoutMs, onUnexpected } = this.options
    const { service } = this.stream.principal
    const memory = this.stream.memory.sibling()
    memory.add(bytes)
    const held = { memory, at: this.held.length }
    this.held.push(held)
    this.pending++
    const respond = (outcome: Outcome) => {
      // The responses of one turn leave together: a tick runs after all promises that are settled now.
      if (this.responses.push({ id, outcome, call: held }) === 1) process.nextTick(() => this.flush())
    }
    const ended = (outcome: Outcome) => {
      memory.ended()
      if (outcome instanceof Error && !isExpected(outcome)) onUnexpected(outcome)
      respond(outcome)
    }
    const run = () => {
      memory.markRunning()
      try {
        startCall(service, call, { receive: ended })
      } catch (error) {
        ended(error as Error)
      }
    }
    memory.admit(Math.min(call.timeoutMs, messageTimeoutMs), run, respond)
  }

  private flush(): void {
    const { responses, stream } = this
    this.responses = []
    this.pending -= responses.length
    for (let next = 0; next < responses.length && !stream.isCanceled; ) {
      const message = new PackedWriter()
      const calls: HeldCall[] = []
      while (next < responses.length && !message.isFull) {
        const { id, outcome, call } = responses[next++]!
        const before = message.bytes
        message.outcome(id, outcome)
        call.memory.responded(message.bytes - before)
        calls.push(call)
      }
      stream.write(message.finish(), () => {
        for (const call of calls) this.release(call)
      })
    }
    if (this.isEnding && this.pending === 0) stream.end()
  }

  private release(call: HeldCall): void {
    const last = this.held.pop()!
    if (last !== call) {
      last.at = call.at
      this.held[call.at] = last
    }
    call.memory.close()
  }
}
