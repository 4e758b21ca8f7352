/** The gRPC handlers without a network: fake calls, and a node that executes them. */

import { EventEmitter } from 'node:events'
import { oneShard } from '../../src/base/api/slot.ts'
import { RoundhouseError } from '../../src/base/errors.ts'
import { type Bytes, fromUtf8 } from '../../src/base/lib/bytes.ts'
import type { Clock } from '../../src/base/lib/clock.ts'
import { crc32 } from '../../src/base/lib/crc.ts'
import type { Prng } from '../../src/base/lib/prng.ts'
import { RejectionReporter } from '../../src/base/net/rejections.ts'
import type { NodeService } from '../../src/cluster/node/node-service.ts'
import type { Call, CallResult, PeerService } from '../../src/cluster/node/ports.ts'
import type { Command, Plan, Reply } from '../../src/core/commands/command.ts'
import { encodeEnvelope, type Operation, prepareOperation } from '../../src/core/commands/machine/envelope.ts'
import { StateMachine } from '../../src/core/commands/machine/machine.ts'
import { atomicReply } from '../../src/core/commands/server/atomic.ts'
import { commands, parseCall } from '../../src/core/commands/table.ts'
import { Keyspace } from '../../src/core/keyspace/keyspace.ts'
import { MemoryRows } from '../../src/core/keyspace/rows/memory-rows.ts'
import { prefixes } from '../../src/core/keyspace/rows/rows.ts'
import { trustedPrincipal } from '../../src/wire/auth/principal.ts'
import { Serving } from '../../src/wire/grpc/serving.ts'
import { PeerHandlers, type PeerHandlersOptions } from '../../src/wire/peer/service.ts'
import { CallMemory, Connections } from '../../src/wire/shared/connections.ts'
import type { ProtocolOptions } from '../../src/wire/shared/options.ts'
import { connectionLimits } from '../../src/wire/shared/options.ts'
import type { PacedRead } from '../../src/wire/shared/read-budget.ts'
import { idleSlowLog } from '../cluster/node/idle-slow-log.ts'
import { FakePeerService, FakeService } from '../wire/grpc/fake-service.ts'

export type UnaryHandler = (call: unknown, callback: (error: unknown, response?: Buffer) => void) => void
export interface RawMethod {
  readonly requestDeserialize: (bytes: Buffer) => unknown
}

export function callOf(method: RawMethod, bytes: Uint8Array): EventEmitter {
  return Object.assign(new EventEmitter(), {
    request: method.requestDeserialize(Buffer.from(bytes)),
    memory: uncounted,
    connection: unpaced,
    isCanceled: false,
    deadlineMs: Number.POSITIVE_INFINITY,
  })
}

/** Returns the bytes of the response, or null for a status that rejects the request. */
export function unaryNow(handler: unknown, method: RawMethod, bytes: Uint8Array): Buffer | null {
  let result: Buffer | null | undefined
  ;(handler as UnaryHandler)(callOf(method, bytes), (error, response) => {
    result = error === null ? response! : null
  })
  if (result === undefined) throw new Error('no answer at once')
  return result
}

/** The handlers that `create` creates, with every call made by a caller that may do everything on `service`. */
export function handlersOn(
  service: NodeService,
  create: (serving: Serving) => object,
  peerService: PeerService = new FakePeerService(),
): Record<string, unknown> {
  const principal = trustedPrincipal({ service, peerService })
  const bound = Object.entries(create(new Serving(gateOptions(service)))).map(([name, handler]) => [
    name,
    (call: object, respond: unknown) =>
      handler(Object.assign(call, { principal, memory: uncounted, connection: unpaced }), respond),
  ])
  return Object.fromEntries(bound)
}

export function gateOptions(node: NodeService): ProtocolOptions {
  return {
    node,
    slowLog: idleSlowLog(),
    isKeyed: (command: string) => (commands.get(command.toUpperCase())?.keys ?? 'none') !== 'none',
    messageTimeoutMs: 5_000,
    clock: frozenClock,
    onUnexpected: (error: unknown) => {
      unexpected.push(error)
    },
  }
}

/** Like `unaryNow`, for an asynchronous handler. Throws any undocumented error. */
export function unaryLater(handler: unknown, method: RawMethod, bytes: Uint8Array): Promise<Buffer | null> {
  return new Promise((resolve, reject) => {
    ;(handler as UnaryHandler)(callOf(method, bytes), (error, response) => {
      try {
        throwUnexpected()
        resolve(error === null ? response! : null)
      } catch (failure) {
        reject(failure)
      }
    })
  })
}

const unexpected: unknown[] = []

export function throwUnexpected(): void {
  const error = unexpected.shift()
  unexpected.length = 0
  if (error !== undefined) throw error
}

export const frozenClock: Clock = { now: () => 0, wall: () => 1_700_000_000_000, after: () => () => {} }

export const connections = new Connections(
  connectionLimits,
  frozenClock,
  new RejectionReporter(frozenClock, () => {}),
)
/** The memory account for calls without a connection. */
const uncounted = new CallMemory(connections, null)

/** A single-shard node without Raft. Accepted calls are prepared, encoded as an entry, decoded and applied. */
export class OneShard extends FakeService {
  private readonly random: Prng
  private readonly rows = new MemoryRows()
  private readonly machine = new StateMachine(this.rows, commands)
  private index = 0
  private wallMs = 1_700_000_000_000

  constructor(random: Prng) {
    super()
    this.random = random
    this.onExecute = async call => this.apply(call)
  }

  /** A stamp of the client data only, because a rejected entry also changes the clock, counts and sessions. */
  get stamp(): number {
    let stamp = 0
    for (const [key, value] of this.rows.range('d', '\uffff'))
      if (!key.startsWith(prefixes.session)) stamp = crc32(value, crc32(fromUtf8(key), stamp))
    return stamp
  }

  private apply(call: Call): CallResult {
    this.calls.length = 0
    const { command, args } = parseCall(call.command, call.args)
    this.wallMs += this.random.below(20_000)
    if (command.keys === 'none') return result(command.run(new Keyspace(new MemoryRows()), args))
    if (command.plan !== undefined) {
      let step: Plan | Reply = command.plan(args, oneShard, this.random)
      while ('request' in step) step = step.next(step.request.map(part => this.runPart(command, part.args)))
      return result(step)
    }
    if (command.access === 'read') return result(this.read(command, args))
    const replies = this.write(command.operations?.(args) ?? [{ command: command.name, args }], call.session)
    return result(command.operations === undefined ? replies[0]! : atomicReply(replies))
  }

  /** Runs this shard's part of a command that spans shards. */
  private runPart(command: Command, args: readonly Bytes[]): Reply {
    if (command.access === 'read') return this.read(command, args)
    return this.write([{ command: command.name, args }], null)[0]!
  }

  private write(given: readonly Operation[], session: Call['session']): readonly Reply[] {
    const prepared = given.map(each => {
      const { command, args } = parseCall(each.command, each.args)
      return prepareOperation(command, args, { wallMs: this.wallMs, random: this.random })
    })
    const bytes = encodeEnvelope({ timestampMs: this.wallMs, session, operations: prepared })
    const applied = this.machine.apply(++this.index, bytes)
    if (applied.kind === 'rejected') throw applied.error
    return applied.replies
  }

  private read(command: Command, args: readonly Bytes[]): Reply {
    const read = this.machine.read(command, args, { wallNowMs: null })
    if (read.kind === 'rejected') throw read.error
    if (read.kind === 'clock-wanted') throw new RoundhouseError('NOT_READY', { why: 'the clock' })
    return read.reply
  }
}

function result(reply: Reply): CallResult {
  return { reply, revision: 1, lagMs: 0 }
}

export class FakeStream extends EventEmitter {
  readonly deadlineMs = Number.POSITIVE_INFINITY
  readonly written: Buffer[] = []
  ends = 0
  isPaused = false

  sendHeaders(): void {}

  write(bytes: Buffer, sent: () => void): void {
    this.written.push(bytes)
    queueMicrotask(sent)
  }

  fail(status: unknown): void {
    this.emit('error', status)
  }

  pause(): void {
    this.isPaused = true
  }

  resume(): void {
    this.isPaused = false
  }

  end(): void {
    this.ends++
  }
}

/** The node's side of roundhouse.v1.Peer, for calls with arbitrary content. */
export function peerHandlers(service: PeerService, statusOf: PeerHandlersOptions['statusOf']) {
  return handlersOn(
    new FakeService(),
    ({ options: { clock } }) => new PeerHandlers({ statusOf, clock }).handlers(),
    service,
  )
}
const pacedRead: PacedRead = (bytesWanted, _signal, read) => read(bytesWanted)
/** A connection that is never short of memory. */
const unpaced = { addressKind: 'client', pacedRead, aheadBytesMax: Number.POSITIVE_INFINITY }
