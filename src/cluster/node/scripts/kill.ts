/** SCRIPT KILL. A client cannot know which node runs its script, so the command reaches all of them. */

import { outcomeUnknown, RoundhouseError } from '../../../base/errors.ts'
import { done } from '../../../core/commands/shared/replies.ts'
import { callOthers } from '../every-node.ts'
import type { CallResult } from '../ports.ts'
import type { OtherNodes } from '../routing/context.ts'

const requestTimeoutMs = 2_000

/** Rejects with NOTBUSY only if every node has reported that it runs no script. `own` is the number that this node has killed. */
export async function killEverywhere(nodes: OtherNodes, own: number): Promise<CallResult> {
  const responses = await callOthers(nodes, 'kill-scripts', {}, requestTimeoutMs)
  if (own > 0 || responses.some(each => each !== null && each.killed > 0))
    return { reply: done, revision: 0, lagMs: 0 }
  if (responses.includes(null)) throw outcomeUnknown('a node did not respond to SCRIPT KILL')
  throw new RoundhouseError('SCRIPT_ERROR', { text: 'NOTBUSY No scripts in execution right now.' })
}
