import { RoundhouseError } from '../../base/errors.ts'
import type { Bytes } from '../../base/lib/bytes.ts'
import type { Command, Reply } from '../../core/commands/command.ts'
import { shapeOf } from '../../core/commands/redis/reply.ts'

/**
 * A session stores long replies as plain successes (commands/shared/entry-result.ts), and the node's own retry gets those. A
 * client would take `+OK` for the data, so this throws if the command should have returned some.
 */
export function rejectLostReply(command: Command, args: readonly Bytes[], reply: Reply): void {
  if (reply.kind !== 'success' || !reply.success) return
  if (command.isReplyLong !== true && command.access !== 'read') return
  const shape = shapeOf(command, args, reply)
  if (shape === 'ok' || shape === 'status' || shape === 'integer') return
  throw new RoundhouseError('OUTCOME_UNKNOWN', {
    why: `the reply of ${command.name} was lost`,
    advice: 'the write was applied',
  })
}
