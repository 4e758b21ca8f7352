/** Calls for scenarios that advance the simulated time themselves. */

import { sessionId } from '../../src/base/api/sessions.ts'
import { fromUtf8 } from '../../src/base/lib/bytes.ts'
import type { Node } from '../../src/cluster/node/node.ts'
import { type Call, execute, plainCall } from '../../src/cluster/node/ports.ts'
import { failureOf } from '../../src/cluster/node/routing/call-outcome.ts'
import type { Reply } from '../../src/core/commands/command.ts'
import { textOf } from './client.ts'
import type { SimCluster, SimMachine } from './sim-cluster.ts'

/** The longest timeout that a node allows. */
const callMs = 5_000

export interface Sent {
  outcome: 'pending' | 'done' | 'rejected' | 'unknown'
  reply: Reply | null
  text: string
  /** The code of its error. */
  code?: string | undefined
}

export function callOf(command: string, ...args: readonly string[]): Call {
  return plainCall(command, args.map(fromUtf8), callMs)
}

/** Gives the call a new session, as a client that may send it again does. A transaction then commits at its primary shard. */
export function withSession(node: Node, call: Call): Call {
  const { clock, random } = node.router.transactions.steps.options
  const id = Buffer.concat([
    sessionId(node.status().timeMs || Math.floor(clock.wall())).subarray(0, 6),
    random.bytes(10),
  ])
  return { ...call, session: { id, sequence: 1, ackedBelow: 1 } }
}

export function send({ node }: SimMachine, call: Call): Sent {
  const sent: Sent = { outcome: node === null ? 'rejected' : 'pending', reply: null, text: '' }
  if (node === null) return sent
  execute(node, call).then(
    ({ reply }) => Object.assign(sent, { outcome: 'done', reply, text: textOf(reply) ?? '' }),
    (error: Error & { readonly code?: string }) =>
      Object.assign(sent, {
        outcome: failureOf(error).status === 'unknown' ? 'unknown' : 'rejected',
        code: error.code,
      }),
  )
  return sent
}

/** A process that stops never settles its calls, so this waits only for their timeout. */
export async function settle({ world }: SimCluster, sent: readonly Sent[]): Promise<void> {
  await world.run(world.nowMs + callMs + 100, () => sent.every(({ outcome }) => outcome !== 'pending'))
}
