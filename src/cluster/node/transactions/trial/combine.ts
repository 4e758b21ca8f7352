import { isError } from '../../../../base/errors.ts'
import type { Bytes } from '../../../../base/lib/bytes.ts'
import type { Reply } from '../../../../core/commands/command.ts'
import { errorReply } from '../../../../core/commands/server/limit-errors.ts'
import { combineName } from '../../../../core/commands/shared/scratch.ts'
import { isRejection } from '../../../../core/commands/transactions/piece.ts'
import { Keyspace } from '../../../../core/keyspace/keyspace.ts'
import { MemoryRows } from '../../../../core/keyspace/rows/memory-rows.ts'
import type { Steps } from '../steps.ts'

/**
 * Runs KEY.COMBINE, and returns its rejection as a reply. It reads no row, but a thread serves only the reads of a replica, so any
 * replica of a data shard will do. Without one, it runs on the main thread.
 */
export async function combineInThread({ options }: Steps, args: readonly Bytes[]): Promise<Reply> {
  const command = options.commands.get(combineName)!
  const read = { command, args, deadline: Number.POSITIVE_INFINITY }
  try {
    for (let shard = 0; shard < options.sharding().shardCount; shard++) {
      const replica = options.host.group(shard)
      if (replica?.rules.read !== 'go') continue
      try {
        return (await replica.readStaleInThread(read)).reply
      } catch (error) {
        // The replica has become busy, or has changed its role.
        if (!isError(error) || error.kind !== 'unavailable') throw error
      }
    }
    return command.run(new Keyspace(new MemoryRows()), args)
  } catch (error) {
    if (!isRejection(error)) throw error
    return errorReply(error)
  }
}
