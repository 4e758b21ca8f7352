/** Splits a transaction without data flow between shards into one piece per shard, and combines the pieces' replies. */
import { shardOfSlot } from '../../../base/api/slot.ts'
import { limits } from '../../keyspace/limits.ts'
import { transactionLimits } from '../../keyspace/transactions/limits.ts'
import type { Reply } from '../command.ts'
import { rejectedReply, rejectionIn } from '../server/exec.ts'
import type { ResolvedCall } from '../shared/resolved-call.ts'
import { argsOfPart, mergeItems } from '../shared/scatter.ts'
import { isRejection, type PieceOperation } from './piece.ts'

/** One command of a transaction. */
export type Statement = ResolvedCall

/** Returns the positions of a call's keys, by shard. */
export function keysByShard({ slots }: Statement, shardCount: number): Map<number, number[]> {
  const byShard = new Map<number, number[]>()
  for (const [position, slot] of slots.entries()) {
    const shard = shardOfSlot(slot, shardCount)
    const positions = byShard.get(shard)
    if (positions === undefined) byShard.set(shard, [position])
    else positions.push(position)
  }
  return byShard
}

/**
 * Replicas can pause only between operations, so a command with very many keys becomes several in each shard. Earlier
 * releases reject such a command, so no session holds the replies of another division.
 */
function inIncrements(byShard: ReadonlyMap<number, number[]>): [shard: number, positions: number[]][] {
  const { incrementItemsMax: size } = transactionLimits
  const groups: [number, number[]][] = []
  for (const [shard, positions] of byShard)
    for (let from = 0; from < positions.length; from += size)
      groups.push([shard, positions.slice(from, from + size)])
  return groups
}

/** One shard's part of a statement: its index in that shard's piece, and the positions of its keys. */
interface Part {
  readonly shard: number
  readonly index: number
  readonly positions: readonly number[]
}

export class Split {
  /** The operations of each shard, in ascending order of shards. */
  readonly pieces: ReadonlyMap<number, readonly PieceOperation[]>
  /** True if a statement carries data from one shard to another. The pieces then only tell which shards are involved. */
  readonly hasDataFlow: boolean
  /** True if `combine` can reject a statement that succeeded in each shard, because its whole reply is too large. */
  readonly mayOverflow: boolean
  readonly statements: readonly Statement[]
  private readonly parts: readonly (readonly Part[])[]

  constructor(statements: readonly Statement[], shardCount: number) {
    const pieces = new Map<number, PieceOperation[]>()
    let hasDataFlow = false
    this.statements = statements
    this.parts = statements.map((statement, position) => {
      const { command } = statement
      const byShard = keysByShard(statement, shardCount)
      const isDivided =
        byShard.size > 1 && command.gather !== undefined && command.preconditions === undefined
      hasDataFlow ||= byShard.size > 1 && !isDivided
      const groups =
        isDivided && statement.args.length > limits.argumentsMax ? inIncrements(byShard) : [...byShard]
      return groups.map(([shard, positions]) => {
        const operations = pieces.get(shard) ?? []
        pieces.set(shard, operations)
        const args = isDivided ? argsOfPart(command, statement.args, positions) : statement.args
        return { shard, index: operations.push({ command: command.name, args, position }) - 1, positions }
      })
    })
    this.pieces = new Map([...pieces].sort(([a], [b]) => a - b))
    this.hasDataFlow = hasDataFlow
    this.mayOverflow = statements.some(
      ({ command }, i) => command.gather === mergeItems && this.parts[i]!.length > 1,
    )
  }

  /** The highest shard. It is the same for every attempt, and it is last in the order in which locks are taken. */
  get primaryShard(): number {
    return [...this.pieces.keys()].at(-1)!
  }

  /** Returns one reply per statement, given the replies of each piece. */
  combine(replies: ReadonlyMap<number, readonly Reply[]>): Reply[] {
    return this.statements.map(({ command, args }, i) => {
      const parts = this.parts[i]!.map(({ shard, index, positions }) => ({
        positions,
        reply: replies.get(shard)![index]!,
      }))
      if (parts.length === 1) return parts[0]!.reply
      const rejected = parts.find(({ reply }) => rejectionIn(reply) !== undefined)
      try {
        return rejected?.reply ?? command.gather!(parts, args)
      } catch (error) {
        if (!isRejection(error)) throw error
        return rejectedReply(error)
      }
    })
  }
}
