/**
 * Knows which child has the *owner* of each generation: the header, group or partition that refers to it. A shard can have more
 * generations than fit into memory, so this is stored in the children:
 *
 * ```
 *  'g' generation(12) 255   –   a mark: the other child has the generation's only owner
 * ```
 * To the sweep, a mark is the garbage row of a part without rows, so it removes the marks once the child runs.
 *
 * Invariant: a generation with several owners is in `shared` and has no mark. That happens halfway through a rename, and with
 * damaged keys (../damage.ts).
 */
import type { Bytes } from '../../../base/lib/bytes.ts'
import { generationOfHeader } from '../eviction/size.ts'
import { decodeGroup, groupKeys } from '../groups/rows.ts'
import type { RowStore } from '../rows/row-store.ts'
import { emptyRow, generationBytes, prefixes } from '../rows/rows.ts'
import { allTransactionRows, transactionGenerationOf } from '../streams/partition-transactions.ts'
import { decodePartition, partitionIdOf } from '../streams/partitions.ts'
import { timesPrefixOf } from '../streams/producer-times.ts'
import { both, neither, type Sides } from './rules.ts'

export type Children = readonly [RowStore, RowStore]

const markOf = (generation: string) => `${prefixes.garbage}${generation}\xff`

/** A parent may still have the marks of an earlier doubling. */
export const isMark = (row: string) => row[0] === prefixes.garbage && row.length === generationBytes + 2

export const mayOwn = (row: string) =>
  row[0] === prefixes.header || row[0] === prefixes.partition || row.startsWith(groupKeys.groups)

const none: readonly string[] = []

/** `row` must satisfy `mayOwn`. */
export function generationsOf(row: string, value: Bytes | undefined): readonly string[] {
  if (value === undefined) return none
  if (row[0] === prefixes.group) return [decodeGroup(value).incarnation]
  if (row[0] === prefixes.header) {
    const generation = generationOfHeader(value)
    return generation === null ? none : [generation]
  }
  const id = partitionIdOf(row)
  const { compacted } = decodePartition(value)
  const fixed = [timesPrefixOf(id).slice(1), transactionGenerationOf(id)]
  return compacted === null ? fixed : [...fixed, compacted.generation]
}

export class Owners {
  private readonly children: Children
  /** The number of owners in each child. */
  private readonly shared = new Map<string, number[]>()
  /** Elements come in the order of their generations. */
  private last = { generation: '', sides: neither }

  constructor(children: Children) {
    this.children = children
  }

  get hasShared(): boolean {
    return this.shared.size > 0
  }

  /** The children that get the generation's rows. Those of a deleted collection go to neither. */
  sidesOf(generation: string): Sides {
    if (generation !== this.last.generation) {
      const [low, high] = this.countsOf(generation)
      const sides = (low! > 0 ? 1 : 0) | (high! > 0 ? 2 : 0)
      // A Kafka transaction can end in a partition that has no row yet, and whose slot is therefore unknown.
      const isOfTransactions = generation[0] === allTransactionRows[0][1]
      this.last = { generation, sides: sides === neither && isOfTransactions ? both : sides }
    }
    return this.last.sides
  }

  add(generation: string, child: number, change: 1 | -1): void {
    const counts = this.countsOf(generation)
    if (!this.shared.delete(generation) && counts.includes(1))
      this.children[counts.indexOf(0)]!.delete(markOf(generation))
    counts[child]! += change
    const total = counts[0]! + counts[1]!
    if (total > 1) this.shared.set(generation, counts)
    else if (total === 1) this.children[counts.indexOf(0)]!.put(markOf(generation), emptyRow)
    this.last = { generation: '', sides: neither }
  }

  private countsOf(generation: string): number[] {
    const mark = markOf(generation)
    const [low, high] = this.children
    return (
      this.shared.get(generation) ??
      (high.get(mark) !== undefined ? [1, 0] : [0, low.get(mark) === undefined ? 0 : 1])
    )
  }
}
