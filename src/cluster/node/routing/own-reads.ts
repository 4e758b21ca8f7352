/** Reads that a node makes of its own replicas, without a call. */
import { type Command, read } from '../../../core/commands/command.ts'
import { done } from '../../../core/commands/shared/replies.ts'
import type { Keyspace } from '../../../core/keyspace/keyspace.ts'
import type { Replica } from '../../shard/replica/replica.ts'
import type { Settled } from '../../shard/writes/proposal.ts'
import type { ShardContext } from '../routing/context.ts'

/** It reads no key, so neither a lock nor a key's type can fail it. A shard that is held for a rewind rejects it. */
export const emptyRead = read({
  name: 'STREAM.POSITION',
  summary: 'Reads nothing',
  usage: '',
  keys: 'none',
  isInternal: true,
  run: () => done,
})
/** The same read under a name that a held shard serves (commands/machine/hold-gate.ts). */
const command = { ...emptyRead, name: 'SHARD.CONFIRM' }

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

/** Reads from the replica's rows, however stale they are, without opening any file. Returns undefined if it cannot be read now. */
export function peek<Result>(replica: Replica, look: (keyspace: Keyspace) => Result): Result | undefined {
  let result: Result | undefined
  const run: Command['run'] = keyspace => {
    result = look(keyspace)
    return done
  }
  replica.peek({ ...emptyRead, run }, [])
  return result
}
