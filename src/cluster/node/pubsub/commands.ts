/**
 * The commands that a node runs itself instead of routing them to a shard: blocking pops and reads, PUBLISH and SPUBLISH. They are
 * built from the ports of the service that they are given, so the caller's rights apply to every step.
 */

import {
  type BlockingPop,
  type CollectionType,
  isBlockingPop,
  parseBlockingPop,
} from '../../../base/api/pubsub/blocking-pops.ts'
import { isBlockingRead } from '../../../base/api/redis-streams/read-arguments.ts'
import { invalid, RoundhouseError } from '../../../base/errors.ts'
import type { Bytes } from '../../../base/lib/bytes.ts'
import { incrementsOf } from '../../../base/lib/fan-out.ts'
import { commands, parseSpanningCall } from '../../../core/commands/table.ts'
import { type Call, type CallResult, countIn, execute, plainCall } from '../ports.ts'
import { startRead } from '../redis-streams/blocking-read.ts'
import { publishInOrder } from '../routing/call-order.ts'
import type { Service } from '../service.ts'
import type { WaitingPop } from './ports.ts'
import { lengthCommands } from './waiting-pops.ts'

type Ports = Pick<Service, 'submit' | 'channels' | 'pops' | 'status'>

const subscribeCommands = /^[PS]?SUBSCRIBE$/

/** Runs the call if it is one of these commands, and returns null otherwise. */
export function executeOnNode(service: Ports, call: Call): Promise<CallResult> | null {
  if (call.hops > 0 || (commands.has(call.command) && call.command[0] !== 'X')) return null
  const name = call.command.toUpperCase()
  if (isBlockingRead(name, call.args)) return blockingRead(service, name, call)
  if (isBlockingPop(name)) return blockingPop(service, name, call)
  if (name === 'PUBLISH' || name === 'SPUBLISH') return publish(service, name, call)
  if (!subscribeCommands.test(name)) return null
  const accepted =
    'a streaming call: client.subscribe, "roundhouse subscribe", PubSub.Subscribe or GET /subscribe'
  return Promise.reject(invalid(`use of ${name}`, accepted))
}

/** Throws WRONG_ARITY, and SYNTAX for an invalid timeout. */
export function splitPop(name: string, args: readonly Bytes[]): BlockingPop {
  const pop = parseBlockingPop(name, args)
  if (!('problem' in pop)) return pop
  if (pop.problem === 'timeout') throw new RoundhouseError('SYNTAX', { words: pop.text })
  throw new RoundhouseError('WRONG_ARITY', { command: name.toLowerCase(), usage: `${name} ${pop.usage}` })
}

/** Returns the first key that has elements, or null. Rejects if counting fails for an earlier key. */
export async function firstReady(
  keys: readonly Bytes[],
  lengthOf: (key: Bytes) => Promise<number>,
): Promise<Bytes | null> {
  for (const part of incrementsOf(keys))
    for (const [i, length] of (await Promise.allSettled(part.map(lengthOf))).entries()) {
      if (length.status === 'rejected') throw length.reason
      if (length.value > 0) return part[i]!
    }
  return null
}

export interface ElementWait extends Pick<WaitingPop<unknown>, 'origin'> {
  readonly type: CollectionType
  readonly keys: readonly Bytes[]
  readonly database?: number | undefined
  /** 0 waits forever. */
  readonly waitMs: number
  /** The time limit of each read. */
  readonly timeoutMs: number
  readonly signal: AbortSignal
}

/** Waits in turn with the blocking pops and returns the first key that has an element, without removing the element. */
export function waitForElement(service: Ports, wait: ElementWait): Promise<Bytes | null> {
  const { type, keys, database, waitMs, timeoutMs, signal, origin } = wait
  const find = () =>
    firstReady(keys, lengthReader(service, type, { ...plainCall('', [], timeoutMs), database }))
  const pop = { type, keys, database, find, pop: find, origin, isDeferred: true } as const
  return service.pops.take(pop, waitMs, signal)
}

async function blockingPop(service: Ports, name: string, call: Call): Promise<CallResult> {
  rejectSession(name, call, 'wait with PubSub.WaitForElement, then send the plain pop with a session')
  const { database, onWait, trace: origin } = call
  const { type, keys, waitMs, plain, plainThrough } = splitPop(name, call.args)
  // All arguments are validated now, so that errors do not wait for an element.
  parseSpanningCall(plain.command, plain.args, commands, false, database)
  const step = stepOf(call)
  const find = () => firstReady(keys, lengthReader(service, type, step))
  const pop = async (last?: Bytes) => {
    const result = await execute(service, { ...step, ...plainThrough(last), trace: call.trace })
    return result.reply.kind === 'nil' ? null : result
  }
  const signal = call.signal ?? new AbortController().signal
  const result = await service.pops.take({ type, keys, database, find, pop, onWait, origin }, waitMs, signal)
  return result ?? { reply: { kind: 'nil' }, revision: 0, lagMs: 0 }
}

async function blockingRead(service: Ports, name: string, call: Call): Promise<CallResult> {
  if (name === 'XREADGROUP')
    rejectSession(
      name,
      call,
      'wait with PubSub.WaitForElement, then send it without BLOCK and with a session',
    )
  parseSpanningCall(name, call.args)
  const step = stepOf(call)
  const signal = call.signal ?? new AbortController().signal
  const started = await startRead(name, call.args, (command, args) =>
    execute(service, { ...step, command, args, trace: command === name ? call.trace : undefined }),
  )
  if (started.kind === 'done') return started.result
  const { database, onWait, trace: origin } = call
  const result = await service.pops.take({ ...started.pop, database, onWait, origin }, started.waitMs, signal)
  return result ?? { reply: { kind: 'nil' }, revision: 0, lagMs: 0 }
}

/** The keys may be on several nodes, so the steps of a call are always forwarded. */
function stepOf(call: Call): Call {
  return { ...plainCall('', [], call.timeoutMs), database: call.database, order: call.order }
}

function lengthReader(service: Ports, type: CollectionType, step: Call): (key: Bytes) => Promise<number> {
  return key => execute(service, { ...step, command: lengthCommands[type], args: [key] }).then(countIn)
}

async function publish(service: Ports, name: string, call: Call): Promise<CallResult> {
  rejectSession(name, call, 'messages are not stored, so use a stream to deliver one exactly once')
  const [channel, message, extra] = call.args
  if (channel === undefined || message === undefined || extra !== undefined)
    throw new RoundhouseError('WRONG_ARITY', {
      command: name.toLowerCase(),
      usage: `${name} channel message`,
    })
  const count = await publishInOrder(call, () =>
    service.channels.publish(channel, message, name === 'SPUBLISH', call.trace),
  )
  return { reply: { kind: 'count', count }, revision: 0, lagMs: 0 }
}

/** A session promises that a retry is harmless. These commands cannot keep that promise, so they do not accept one. */
function rejectSession(name: string, { session }: Call, hint: string): void {
  if (session !== null) throw invalid(`${name} request`, `no session or idempotency key; ${hint}`)
}
