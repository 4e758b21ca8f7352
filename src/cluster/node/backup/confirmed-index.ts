import { read } from '../../../core/commands/command.ts'
import { done } from '../../../core/commands/shared/replies.ts'
import type { Replica } from '../../shard/replica/replica.ts'
import type { Settled } from '../../shard/writes/proposal.ts'
import type { ShardContext } from '../routing/context.ts'

/** It reads no key, so neither a lock nor a key's type can fail it. */
const command = read({
  name: 'SHARD.CONFIRM',
  summary: 'Reads nothing',
  usage: '',
  keys: 'none',
  isInternal: true,
  run: () => done,
})

/**
 * Returns an applied index of a leader that covers every write acknowledged before the call. A linearizable read completes only
 * after leadership is confirmed and the commit index is applied.
 */
export function confirmedIndex(
  { host, clock }: Pick<ShardContext, 'host' | 'clock'>,
  replica: Replica,
  timeoutMs: number,
): Promise<number> {
  return new Promise((resolve, reject) => {
    const settle = (result: Settled) => (result.ok ? resolve(replica.appliedIndex) : reject(result.error))
    replica.enqueueRead({ command, args: [], deadline: clock.now() + timeoutMs, settle })
    host.touch(replica)
  })
}
