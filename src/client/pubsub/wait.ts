import { PubSubClient, WaitForElementRequest } from '../../base/gen/roundhouse/v1/pubsub.ts'
import { rejectionOf } from '../core/call.ts'
import type { Engine } from '../core/engine.ts'
import type { Deadline } from '../core/pending-call.ts'
import { Follow } from './follow.ts'

/** Resolves with a key that has an element, or with null at `endMs`. */
export async function waitForElement(
  engine: Engine,
  name: string,
  wanted: Pick<WaitForElementRequest, 'type' | 'keys'> & Partial<WaitForElementRequest>,
  endMs: number,
  { timeoutMs, signal }: Deadline,
): Promise<Buffer | null> {
  const request = () => ({
    ...WaitForElementRequest.fromPartial(wanted),
    database: engine.database,
    waitMs: endMs === Number.POSITIVE_INFINITY ? 0 : Math.max(1, Math.ceil(endMs - performance.now())),
  })
  const follow = new Follow({
    engine,
    name,
    key: wanted.keys[0]!,
    timeoutMs,
    signal,
    retryUntilMs: endMs + timeoutMs,
    open: link => link.open(PubSubClient, each => each.waitForElement, request()),
  })
  for await (const { result } of follow.responses())
    if (result !== undefined) return result.$case === 'readyKey' ? result.value : null
  throw rejectionOf(name, 'CLOSED', 'the client is closed')
}
