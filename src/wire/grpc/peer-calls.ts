/**
 * The server side of Peer.Calls; peer/call-stream.ts is the client side. Each forwarded call is charged to the
 * connection (shared/connections.ts). The stream ends when the sender has ended it and every call has
 * its response.
 */

import { RoundhouseError } from '../../base/errors.ts'
import { shortList } from '../../base/lib/short-list.ts'
import { isExpected, statusOf } from '../../base/net/grpc/status.ts'
import type { Call, CallReceiver } from '../../cluster/node/ports.ts'
import type { Outcome } from '../../core/commands/machine/call-codec.ts'
import { bytesOfReply } from '../../core/commands/machine/operations.ts'
import { decodeCalls, inFlightCallsMax, PackedWriter } from '../peer/call-messages.ts'
import type { CallMemory } from '../shared/connections.ts'
import type { ProtocolOptions } from '../shared/options.ts'
import type { Call as GrpcCall } from './call.ts'

type CallsStream = GrpcCall<Buffer>

/** A call whose response has not been sent. */
class HeldCall implements CallReceiver {
  readonly id: number
  readonly memory: CallMemory
  /** Its index in `held`. */
  at = 0
  outcome: Outcome | null = null
  private readonly onEnded: (call: HeldCall, outcome: Outcome) => void

  constructor(id: number, memory: CallMemory, onEnded: HeldCall['onEnded']) {
    this.id = id
    this.memory = memory
    this.onEnded = onEnded
  }

  receive(outcome: Outcome): void {
    this.onEnded(this, outcome)
  }
}

export class PeerCalls {
  private readonly stream: CallsStream
  private readonly options: ProtocolOptions
  /** In no order. A Set would keep finished calls from being collected (lib/churn-map.ts). */
  private readonly held: HeldCall[] = []
  private pending = 0
  private responses: HeldCall[] = []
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
    const { service } = this.stream.principal
    const memory = this.stream.memory.sibling()
    memory.add(bytes)
    const held = new HeldCall(id, memory, this.ended)
    held.at = this.held.push(held) - 1
    this.pending++
    const run = () => {
      memory.markRunning()
      try {
        service.submit(call, held)
      } catch (error) {
        held.receive(error as Error)
      }
    }
    const timeoutMs = Math.min(call.timeoutMs, this.options.messageTimeoutMs)
    memory.admit(timeoutMs, run, error => this.respond(held, error))
  }

  private readonly ended = (call: HeldCall, outcome: Outcome) => {
    call.memory.ended()
    if (outcome instanceof Error && !isExpected(outcome)) this.options.onUnexpected(outcome)
    this.respond(call, outcome)
  }

  private respond(call: HeldCall, outcome: Outcome): void {
    call.outcome = outcome
    // The responses of one turn leave together: a tick runs after all promises that are settled now.
    if (this.responses.push(call) === 1) process.nextTick(() => this.flush())
  }

  private flush(): void {
    const { responses, stream } = this
    this.responses = shortList()
    this.pending -= responses.length
    for (let next = 0; next < responses.length && !stream.isCanceled; ) {
      const message = new PackedWriter()
      const calls: HeldCall[] = shortList()
      while (next < responses.length && !message.isFull) {
        const call = responses[next++]!
        const before = message.bytes
        message.outcome(call.id, withinLimit(call.outcome!, call.memory))
        call.outcome = null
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

/** The sender treats a dropped reply like one that a broken connection has lost: it repeats the call if that is safe. */
function withinLimit(outcome: Outcome, memory: CallMemory): Outcome {
  if (outcome instanceof Error || memory.mayRespond(bytesOfReply(outcome.reply))) return outcome
  return new RoundhouseError('OUTCOME_UNKNOWN', { why: "the shard's leader had no memory for the reply" })
}
