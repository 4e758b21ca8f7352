/**
 * A watch that starts with the existing keys, and loads them again instead of ending with COMPACTED.
 *
 * It opens a plain watch first, and then alternates between a page of KEY.LIST and the changes that have arrived meanwhile, so the
 * history need not outlast the load. A change is passed on only if it is newer than what the client has of its key:
 *
 * - If the key has not been listed yet, the change is dropped. Its page is a linearizable read that starts later, and so includes it.
 * - If the key's shard was read at the change's revision or later, the page has included the change.
 *
 * The revisions of a page are kept until the plain watch has passed them. A client that resumed from an earlier cursor would get changes
 * that this watch drops, so the cursor is empty until then.
 */
import { isValueOmitted } from '../../../base/api/json/change.ts'
import { shardOfSlot, slotOf } from '../../../base/api/slot.ts'
import { hasCode } from '../../../base/errors.ts'
import { emptyBytes, fromLatin1, toLatin1 } from '../../../base/lib/bytes.ts'
import { inParallel } from '../../../base/lib/in-parallel.ts'
import type { KeyPage } from '../../../core/commands/keys/list-plan.ts'
import { listLimits } from '../../../core/commands/keys/list-query.ts'
import { noEnd } from '../../../core/keyspace/list.ts'
import type { Change, ChangedType } from '../../../core/keyspace/watch/changes.ts'
import { type OwnCalls, runCommand } from '../ports.ts'
import { Trace } from '../slow-log/trace.ts'
import type { OpenWatch, WatchOptions, WatchResult, WatchService } from './ports.ts'

export const initialLimits = {
  /** The most pages whose revisions are kept. Beyond this, the load waits for the plain watch. */
  pagesMax: 256,
  /** Between two pages, the changes are read once per shard, but at least this often. */
  readsMin: 8,
  /** How often it checks whether the watch has passed the pages. */
  checkMs: 100,
  /** The values that are read at once. Each can have 8 MiB. */
  valuesMax: 4,
} as const

type Changes = Extract<WatchResult, { readonly kind: 'changes' }>

const idle = { kind: 'idle' } as const

export class InitialWatch implements OpenWatch {
  private readonly node: OwnCalls
  private readonly watches: WatchService
  private readonly options: WatchOptions
  private watch!: OpenWatch
  private mark: 'loading' | 'loaded' | null = null
  /** The keys from this name on have not been listed. */
  private listedTo = noEnd
  /** In the order of their keys. */
  private pages: Pick<KeyPage, 'end' | 'reads'>[] = []
  private readsLeft = 0
  private hasCursor = true
  /** Changes that the plain watch has returned, and this one has not. */
  private pending: Changes | null = null
  private calls = 0
  private isClosed = false

  private constructor(node: OwnCalls, watches: WatchService, options: WatchOptions) {
    this.node = node
    this.watches = watches
    this.options = options
  }

  static async open(node: OwnCalls, watches: WatchService, options: WatchOptions): Promise<OpenWatch> {
    const watch = new InitialWatch(node, watches, options)
    await watch.start(options.from)
    return watch
  }

  private async start(from: WatchOptions['from']): Promise<void> {
    const { key, prefix, isBlocked } = this.options
    if (from === null) {
      this.mark = 'loading'
      this.listedTo = toLatin1(key ?? prefix ?? emptyBytes)
      this.pages = []
      this.readsLeft = 0
      this.hasCursor = false
    }
    this.watch = await this.watches.open({
      ...this.options,
      from,
      initial: undefined,
      // A shard that pauses for this watch cannot serve the watch's own reads, so a read in flight counts like a slow client.
      isBlocked: isBlocked && (() => this.calls > 0 || isBlocked()),
    })
    if (this.isClosed) this.watch.close()
  }

  get cursor(): ReadonlyMap<number, number> {
    const { hasCursor, pending, watch } = this
    if (!hasCursor) return new Map()
    return pending === null
      ? watch.cursor
      : new Map(watch.cursor).set(pending.shard, pending.changes[0]!.index - 1)
  }

  async next(bytesMax: number, waitMs: number): Promise<WatchResult> {
    const { mark } = this
    this.mark = null
    if (this.isClosed) return idle
    if (mark !== null) return { kind: 'idle', mark }
    if (this.pending !== null) return await this.withValues(this.pending)
    if (this.hasCursor) return await this.readChanges(bytesMax, waitMs)
    const positions = [...this.watch.cursor.values()]
    while (this.pages.length > 0 && hasPassed(positions, this.pages[0]!.reads)) this.pages.shift()
    this.hasCursor = this.listedTo === noEnd && this.pages.length === 0
    if (this.hasCursor) return idle
    if (this.listedTo === noEnd || this.pages.length >= initialLimits.pagesMax)
      return await this.readChanges(bytesMax, Math.min(waitMs, initialLimits.checkMs))
    return await (this.readsLeft-- > 0 ? this.readChanges(bytesMax, 0) : this.readPage(bytesMax))
  }

  close(): void {
    this.isClosed = true
    this.watch.close()
  }

  private async readPage(bytesMax: number): Promise<WatchResult> {
    const { key, prefix, database, initial } = this.options
    const { reply } = await this.read('KEY.LIST', [
      ...(key === null ? ['PREFIX', prefix!] : ['TO', fromLatin1(`${toLatin1(key)}\0`)]),
      ...['FROM', fromLatin1(this.listedTo), 'LIMIT', listLimits.keysMax, 'BYTES', Math.ceil(bytesMax) || 1],
      ...(initial!.hasValues ? [] : ['NOVALUES']),
    ])
    const { items, end, reads } = reply as KeyPage
    this.pages.push({ end, reads })
    this.listedTo = end
    this.readsLeft = Math.max(initialLimits.readsMin, this.watch.cursor.size)
    if (end === noEnd) this.mark = 'loaded'
    const changes = items.map(
      ({ key, value = null, facts }): Change => ({
        index: facts!.revision,
        number: 0,
        key: toLatin1(key!),
        ...(database ? { database: database as number } : {}),
        kind: 'set',
        type: facts!.type as ChangedType,
        timeMs: 0,
        value,
      }),
    )
    return changes.length === 0 ? idle : { kind: 'changes', shard: 0, changes, position: 0, isInitial: true }
  }

  private async readChanges(bytesMax: number, waitMs: number): Promise<WatchResult> {
    let result: WatchResult
    try {
      result = await this.watch.next(bytesMax, waitMs)
    } catch (error) {
      if (!hasCode(error, 'COMPACTED')) throw error
      this.watch.close()
      await this.start(null)
      return await this.next(bytesMax, waitMs)
    }
    if (result.kind === 'idle') {
      this.readsLeft = 0
      return result
    }
    const changes = this.hasCursor ? result.changes : result.changes.filter(each => this.isNewer(each))
    return changes.length === 0 ? idle : await this.withValues({ ...result, changes })
  }

  private isNewer({ key, index }: Change): boolean {
    if (key >= this.listedTo) return false
    const reads = this.pages.find(({ end }) => key < end)?.reads
    // The key's shard is computed under the count at which the page was read. A child continues the revisions of its parent.
    const ofShard = reads?.[shardOfSlot(slotOf(fromLatin1(key)), reads.length)]
    return index > (ofShard?.findLast(({ from }) => from <= key)?.revision ?? -1)
  }

  /** Returns the first entries, with the values that the history lacks. The others stay pending. */
  private async withValues(result: Changes): Promise<Changes> {
    if (!this.options.initial!.hasValues) return result
    const { changes } = result
    let count = 0
    for (let lacking = 0; count < changes.length; count++) {
      if (lacking >= initialLimits.valuesMax && changes[count]!.index !== changes[count - 1]!.index) break
      if (isValueOmitted(changes[count]!)) lacking++
    }
    const first = changes.slice(0, count)
    const lacking = [...first.keys()].filter(i => isValueOmitted(first[i]!))
    this.pending = result
    await inParallel(lacking, initialLimits.valuesMax, async i => {
      first[i] = { ...first[i]!, value: await this.valueOf(first[i]!) }
    })
    const next = changes[count]
    this.pending = next === undefined ? null : { ...result, changes: changes.slice(count) }
    return { ...result, changes: first, position: next === undefined ? result.position : next.index - 1 }
  }

  /** Returns null if the key has changed again. That change follows, with its own value. */
  private async valueOf({ key, index }: Change): Promise<Change['value']> {
    try {
      const { reply } = await this.read('GETREV', [fromLatin1(key)])
      if (reply.kind !== 'list') return null
      const [value, revision] = reply.items
      return Number(toLatin1(revision!.value!)) === index ? value!.value! : null
    } catch (error) {
      if (hasCode(error, 'WRONG_TYPE')) return null
      throw error
    }
  }

  private async read(command: string, words: Parameters<typeof runCommand>[2]) {
    const { database = 0, signal } = this.options
    this.calls++
    try {
      // A trace marks the read of a client, whose large reply waits for memory (routing/reply-budget.ts).
      const trace = new Trace()
      return await runCommand(this.node, command, words, { database: database as number, signal, trace })
    } finally {
      this.calls--
    }
  }
}

/** `positions` are by shard, under the count of `reads` or, after a doubling, under another one. */
function hasPassed(positions: readonly number[], reads: KeyPage['reads']): boolean {
  const { length } = positions
  return (
    length >= reads.length &&
    positions.every(
      (position, i) => position >= reads[Math.floor((i * reads.length) / length)]!.at(-1)!.revision,
    )
  )
}
