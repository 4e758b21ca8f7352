/**
 * XREAD and XREADGROUP with BLOCK. Like a blocking pop (pubsub/execute.ts), such a call alternates between a plain read
 * and a wait that changes nothing. XREADGROUP therefore runs under the client's session, and a retry delivers nothing twice.
 */
import { waitMsMax } from '../../base/api/pubsub/blocking-pops.ts'
import {
  isLastEntry,
  type ReadArguments,
  splitRead,
  withoutBlock,
} from '../../base/api/redis-streams/read-arguments.ts'
import { WaitForElementRequest_Type } from '../../base/gen/roundhouse/v1/pubsub.ts'
import { aborted, type CallSpec, type EngineReply, rejectionOf } from '../core/call.ts'
import type { Engine } from '../core/engine.ts'
import { waitForElement } from '../pubsub/wait.ts'

export async function blockingRead(engine: Engine, spec: CallSpec): Promise<EngineReply> {
  const { command, signal } = spec
  const split = splitRead(spec.args) as ReadArguments<Buffer>
  const option = (name: string) => split.options.findLast(([each]) => each === name)?.[1]
  const block = String(option('BLOCK'))
  if (!/^\d+$/.test(block)) throw rejectionOf(command, 'SYNTAX', 'timeout is negative or not an integer')
  const endMs =
    Number(block) === 0 ? Number.POSITIVE_INFINITY : performance.now() + Math.min(Number(block), waitMsMax)
  const group = option('GROUP')
  // `$` is resolved once, so that the entries added between two attempts are not skipped.
  const ids = await Promise.all(
    split.ids.map((id, i) =>
      group === undefined && String(id) === '$' ? lastIdOf(engine, spec, split.keys[i]!) : id,
    ),
  )
  const args = withoutBlock(split, ids)
  const wanted = {
    type: WaitForElementRequest_Type.STREAM,
    keys: split.keys as Buffer[],
    afterIds: group === undefined ? ids.map(id => (isLastEntry(id) ? '0-0' : String(id))) : [],
    group,
    count: Math.min(Math.max(0, Number(String(option('COUNT'))) || 0), 2 ** 32 - 1),
  }
  for (;;) {
    if (signal?.aborted) throw aborted(command, signal)
    // Once a delivery is sent, the caller gets its result.
    const reply = await engine.execute({
      ...spec,
      args,
      isStale: false,
      signal: group === undefined ? signal : null,
    })
    const isOver = reply.response.response !== undefined || performance.now() >= endMs
    if (isOver || (await waitForElement(engine, command, wanted, endMs, spec)) === null) return reply
  }
}

async function lastIdOf(engine: Engine, spec: CallSpec, key: Buffer): Promise<Buffer> {
  const { response } = await engine.execute({
    ...spec,
    command: 'KEY.TAIL',
    args: [key],
    keys: [key],
    isStale: false,
  })
  return response.response?.$case === 'list' ? response.response.value.list[0]!.value! : Buffer.from('0')
}
