/**
 * Encodes a long reply in increments, for gRPC and HTTP. Both convert a reply to messages of cluster.proto, which costs about a
 * microsecond per item, so they convert a *run* of a few hundred items at a time.
 */
import { assert } from '../../base/lib/assert.ts'
import type { Clock } from '../../base/lib/clock.ts'
import type { Pausable } from '../../base/lib/pausable.ts'
import { turnBudgetOf } from '../../base/lib/turn-budget.ts'
import type { ListItem, Reply } from '../../core/commands/command.ts'
import { bytesOfReply } from '../../core/commands/machine/operations.ts'
import { leavesOf, nestedBytes } from '../../core/commands/redis/nested.ts'
import type { Aggregate, RedisValue } from '../../core/commands/redis/value.ts'
import { repliesOf } from '../../core/commands/server/atomic.ts'
import { itemCountOf, type ListReply } from '../../core/commands/shared/encoded-list.ts'
import { isLongReply, isLongValue, pagesOf, pagesOfValue } from '../../core/commands/shared/pages.ts'
import type { CallMemory } from './connections.ts'

export const runLimits = {
  /** A run ends once it has this weight: its bytes, plus `itemBytes` for each item. */
  bytes: 16 * 1024,
  itemBytes: 48,
  /** The bytes that one increment copies. */
  copiedBytes: 512 * 1024,
} as const

/** Consecutive items that one increment converts, or a single item that must be divided itself. */
export type Run<Item, Long = never> =
  | { readonly kind: 'short'; readonly items: readonly Item[] }
  | { readonly kind: 'long'; readonly item: Long }

export type LongReply = ListReply | { readonly kind: 'nested'; readonly value: Aggregate }

export const isLong = (reply: Reply): reply is LongReply => isLongReply(reply)

function* runsOf<Item, Long extends Item>(
  pages: Iterable<readonly Item[]>,
  isDivided: (item: Item) => item is Long,
  weightOf: (item: Item) => number,
): Generator<Run<Item, Long>> {
  let items: Item[] = []
  let weight = 0
  for (const page of pages)
    for (const item of page) {
      const isAlone = isDivided(item)
      if (items.length > 0 && (isAlone || weight >= runLimits.bytes)) {
        yield { kind: 'short', items }
        items = []
        weight = 0
      }
      if (isAlone) yield { kind: 'long', item }
      else {
        items.push(item)
        weight += runLimits.itemBytes + weightOf(item)
      }
    }
  if (items.length > 0) yield { kind: 'short', items }
}

function* mapped<From, To>(items: Iterable<From>, convert: (item: From) => To): Generator<To> {
  for (const item of items) yield convert(item)
}

export function* runsOfList(list: ListReply): Generator<ListReply> {
  const pages = mapped(pagesOf(list), ({ items }) => items)
  const weightOf = ({ key, value }: ListItem) => (key?.length ?? 0) + (value?.length ?? 0)
  for (const run of runsOf(pages, (_): _ is never => false, weightOf))
    if (run.kind === 'short') yield { kind: 'list', items: run.items }
}

const weightOfValue = (value: RedisValue) => nestedBytes(value) + runLimits.itemBytes * (leavesOf(value) - 1)

export function runsOfValue(value: Aggregate): Generator<Run<RedisValue, Aggregate>> {
  const pages = mapped(pagesOfValue(value), ({ items }) => items)
  return runsOf(pages, isLongValue, weightOfValue)
}

function weightOfReply(reply: Reply): number {
  if (reply.kind === 'nested') return weightOfValue(reply.value)
  return bytesOfReply(reply) + runLimits.itemBytes * (reply.kind === 'list' ? itemCountOf(reply) : 1)
}

/** The replies within that of ATOMIC. `isWanted` selects them by their index. */
export function runsOfAtomic(
  reply: Reply,
  isWanted: (index: number) => boolean = () => true,
): Generator<Run<Reply, LongReply>> {
  let index = 0
  assert(reply.kind === 'list', `a ${reply.kind} for ATOMIC`)
  const pages = mapped(runsOfList(reply), page => repliesOf(page).filter(() => isWanted(index++)))
  return runsOf(pages, isLong, weightOfReply)
}

/** The parts of a response. They are joined only at its end, because a length must precede what it measures. */
export class Parts {
  bytes = 0
  private readonly buffers: Buffer[] = []

  add(buffer: Buffer): void {
    this.buffers.push(buffer)
    this.bytes += buffer.length
  }

  addAll({ buffers }: Parts): void {
    for (const buffer of buffers) this.add(buffer)
  }

  *join(): Pausable<Buffer> {
    if (this.buffers.length === 1) return this.buffers[0]!
    const joined = Buffer.allocUnsafe(this.bytes)
    let at = 0
    let pausedAt = 0
    for (const buffer of this.buffers) {
      at += buffer.copy(joined, at)
      if (at - pausedAt < runLimits.copiedBytes) continue
      pausedAt = at
      yield
    }
    return joined
  }
}

/**
 * Runs `work`, which encodes `reply`. While it pauses, the reply counts as an unsent response. The node would otherwise start further
 * large reads faster than it encodes their replies.
 */
export function encodeInTurns(
  clock: Clock,
  memory: Pick<CallMemory, 'addEncoding'>,
  reply: Reply,
  work: Pausable<Buffer>,
): Buffer | Promise<Buffer> {
  const encoded = turnBudgetOf(clock).run('encoding a long reply', work)
  if (!(encoded instanceof Promise)) return encoded
  const bytes = bytesOfReply(reply)
  memory.addEncoding(bytes)
  return encoded.finally(() => memory.addEncoding(-bytes))
}
