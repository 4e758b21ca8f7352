/**
 * Runs any command, including PUBLISH and the blocking pops, which the engine must not simply retry.
 *
 * A blocking pop is a wait that changes nothing, followed by an ordinary pop of one key under the client's session. Aborting or
 * losing the wait cannot lose an element, and a retried pop returns the element that its first attempt removed. The signal
 * does not apply to the pop: once it is sent, the caller gets its result.
 */
import { isBlockingPop, type PlainPop, parseBlockingPop } from '../../base/api/pubsub/blocking-pops.ts'
import { isBlockingRead } from '../../base/api/redis-streams/read-arguments.ts'
import { CommandResponse } from '../../base/gen/clusterpb/cluster.ts'
import { WaitForElementRequest_Type } from '../../base/gen/roundhouse/v1/pubsub.ts'
import { aborted, type CallSpec, type EngineReply, rejectionOf } from '../core/call.ts'
import type { Engine } from '../core/engine.ts'
import type { Deadline } from '../core/pending-call.ts'
import { blockingRead } from '../redis-streams/blocking-read.ts'
import { publish } from './publisher.ts'
import { waitForElement } from './wait.ts'

export function executeCommand(engine: Engine, spec: CallSpec): Promise<EngineReply> {
  if (isBlockingPop(spec.command)) return blockingPop(engine, spec.command, spec.args, spec)
  if (isBlockingRead(spec.command, spec.args)) return blockingRead(engine, spec)
  return spec.command === 'PUBLISH' ? publishCommand(engine, spec) : engine.execute(spec)
}

async function publishCommand(engine: Engine, spec: CallSpec): Promise<EngineReply> {
  const [channel, message, extra] = spec.args
  if (channel === undefined || message === undefined || extra !== undefined)
    throw rejectionOf('PUBLISH', 'WRONG_ARITY', 'wrong number of arguments: expected channel message')
  const receivers = await publish(engine, channel, message, spec)
  const response = CommandResponse.fromPartial({ response: { $case: 'count', value: BigInt(receivers) } })
  return { response, address: '' }
}

/** Resolves with the reply of the plain pop, which is nil after the timeout. */
export async function blockingPop(
  engine: Engine,
  name: string,
  args: readonly Buffer[],
  deadline: Deadline,
): Promise<EngineReply> {
  const pop = parseBlockingPop(name, args)
  if ('problem' in pop)
    throw pop.problem === 'timeout'
      ? rejectionOf(name, 'SYNTAX', pop.text)
      : rejectionOf(name, 'WRONG_ARITY', `wrong number of arguments: expected ${pop.usage}`)
  const { timeoutMs, signal } = deadline
  const endMs = pop.waitMs === 0 ? Number.POSITIVE_INFINITY : performance.now() + pop.waitMs
  const send = ({ command, args: plainArgs }: PlainPop, keys: readonly Buffer[]) => {
    if (signal?.aborted) throw aborted(name, signal)
    const call = { command, args: plainArgs as readonly Buffer[], keys, timeoutMs, signal: null }
    return engine.execute({ ...call, access: 'write', isStale: false, isOrdered: false })
  }
  // A single key is popped without waiting first, which saves a round trip on a busy queue. Several keys are never popped
  // together: they may be in different shards, and a retry could then choose another key than the first attempt did.
  let reply = pop.keys.length <= 1 ? await send(pop.plain, pop.keys as readonly Buffer[]) : null
  const type = pop.type === 'list' ? WaitForElementRequest_Type.LIST : WaitForElementRequest_Type.SORTED_SET
  while (reply?.response.response === undefined) {
    const key = await waitForElement(engine, name, { type, keys: pop.keys as Buffer[] }, endMs, deadline)
    if (key === null) break
    reply = await send(pop.plainFor(key), [key])
    if (performance.now() >= endMs) break
  }
  return reply ?? { response: CommandResponse.fromPartial({}), address: '' }
}
