/** Splits a transaction without data flow between shards into one piece per shard, and combines the pieces' replies. */

import { shardOfSlot } from '../../../base/api/slot.ts'
import { groupBy } from '../../../base/lib/lists.ts'
import { mapWithPauses, type Pausable } from '../../../base/lib/pausable.ts'
import { limits } from '../../keyspace/limits.ts'
import { transactionLimits } from '../../keyspace/transactions/limits.ts'
import type { Reply } from '../command.ts'
import { rejectedReply, rejectionIn } from '../server/exec.ts'
import { incrementKeysMax, type ResolvedCall } from '../shared/resolved-call.ts'
import { argsOfPart, mergeItems } from '../shared/scatter.ts'
import { isRejection, type PieceOperation } from './piece.ts'

/** One command of a transaction. */
export type Statement = ResolvedCall

/** Returns the positions of a call's keys, by shard. */
export function keysByShard({ slots }: Statement, shardCount: number): Map<number, number[]> {
  return groupBy(slots.keys(), position => shardOfSlot(slots[position]!, shardCount))
}

type Group = [shard: number, positions: number[]]

/**
 * Replicas can pause only between operations, so a command with very many keys becomes several in each shard. Earlier
 * releases reject such a command, so no session holds the replies of another division.
 */
function inIncrements(byShard: ReadonlyMap<number, number[]>): Group[] {
  const { incrementItemsMax: size } = transactionLimits
  const groups: Group[] = []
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

const firstKey: readonly number[] = [0]

export class Split {
  /** The operations of each shard, in ascending order of shards. */
  pieces = new Map<number, PieceOperation[]>()
  /** True if a statement carries data from one shard to another. The pieces then only tell which shards are involved. */
  hasDataFlow = false
  /** True if `combine` can reject a statement that succeeded in each shard, because its whole reply is too large. */
  mayOverflow = false
  readonly statements: readonly Statement[]
  private readonly parts: Part[][] = []
  /** Whether each part of the latest statement gets only its own keys. */
  private isDivided = false

  /** Without `shardCount`, `of` adds the statements. */
  constructor(statements: readonly Statement[], shardCount: number | null) {
    this.statements = statements
    if (shardCount === null) return
    for (const statement of statements)
      if (statement.keys.length === 1) this.addWhole(shardOfSlot(statement.slots[0]!, shardCount))
      else for (const group of this.start(statement, shardCount)) this.addPart(group)
    this.sortPieces()
  }

  /** Like the constructor, in increments. */
  static *of(statements: readonly Statement[], shardCount: number): Pausable<Split> {
    const split = new Split(statements, null)
    let count = 0
    for (const statement of statements)
      for (const group of split.start(statement, shardCount)) {
        split.addPart(group)
        count += group[1].length
        if (count < incrementKeysMax) continue
        count = 0
        yield
      }
    split.sortPieces()
    return split
  }

  /** Starts the next statement, and returns the keys of its parts. */
  private start(statement: Statement, shardCount: number): Iterable<Group> {
    const { command, args } = statement
    const byShard = keysByShard(statement, shardCount)
    this.parts.push([])
    this.isDivided = byShard.size > 1 && command.gather !== undefined && command.preconditions === undefined
    this.hasDataFlow ||= byShard.size > 1 && !this.isDivided
    this.mayOverflow ||= byShard.size > 1 && (command.gather === mergeItems || command.keys === 'streams')
    return this.isDivided && args.length > limits.argumentsMax ? inIncrements(byShard) : byShard
  }

  private addPart([shard, positions]: Group): void {
    const position = this.parts.length - 1
    const { command, args: all } = this.statements[position]!
    const args = this.isDivided ? argsOfPart(command, all, positions) : all
    const index = this.append(shard, { command: command.name, args, position })
    this.parts[position]!.push({ shard, index, positions })
  }

  /** Adds the next statement, which has one key. Most do, and they need no groups. */
  private addWhole(shard: number): void {
    const position = this.parts.length
    const { command, args } = this.statements[position]!
    const index = this.append(shard, { command: command.name, args, position })
    this.parts.push([{ shard, index, positions: firstKey }])
  }

  /** Returns the operation's index in the shard's piece. */
  private append(shard: number, operation: PieceOperation): number {
    const operations = this.pieces.get(shard)
    if (operations !== undefined) return operations.push(operation) - 1
    this.pieces.set(shard, [operation])
    return 0
  }

  private sortPieces(): void {
    this.pieces = new Map([...this.pieces].sort(([a], [b]) => a - b))
  }

  /** The highest shard. It is the same for every attempt, and it is last in the order in which locks are taken. */
  get primaryShard(): number {
    return [...this.pieces.keys()].at(-1)!
  }

  /** Returns one reply per statement, given the replies of each piece. */
  combine(replies: ReadonlyMap<number, readonly Reply[]>): Pausable<Reply[]> {
    const replyOf = ({ shard, index }: Part) => replies.get(shard)![index]!
    return mapWithPauses(this.statements, ({ command, args }, i) => {
      if (this.parts[i]!.length === 1) return replyOf(this.parts[i]![0]!)
      const parts = this.parts[i]!.map(part => ({ positions: part.positions, reply: replyOf(part) }))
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
