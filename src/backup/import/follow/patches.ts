/**
 * Updates a large key of the destination by writing only the elements that differ. The source still yields the whole key, and it
 * is compared with a *baseline* of the destination's. A baseline is remembered with the key's revision, and otherwise read from
 * there. Each write is guarded by that revision, so a patch never applies to other contents, not even if it arrives late.
 */

import { createHash } from 'node:crypto'
import { isDeepStrictEqual } from 'node:util'
import { LRUCache } from 'lru-cache'
import { isTransient } from '../../../base/errors.ts'
import type { Bytes } from '../../../base/lib/bytes.ts'
import type { Client } from '../../../client/client.ts'
import type { AtomicCommand } from '../../../client/commands/atomic.ts'
import { CallError } from '../../../client/core/call-error.ts'
import { encodeWhole } from '../../../core/keyspace/types/whole-value.ts'
import type { KeyPart } from '../../restore/key-writer.ts'
import { forEachItem, stepOf } from '../items.ts'
import type { KeyReader } from '../source.ts'
import { idOf } from './backlog.ts'
import { type Edit, listEdits, removalsOf } from './edits.ts'

/** The estimated memory of all baselines. A key whose baseline is larger is always written whole. */
const baselineBytesMax = 192 * 1024 * 1024
const itemBytes = 112
/** A longer value is remembered by its hash. */
const valueLengthMax = 128
const patchBytesMax = 32 * 1024 * 1024
/** The limits of one transaction. A larger patch takes several. */
const call = { bytesMax: 1024 * 1024, itemsMax: 5_000 }
const unfitMax = 10_000

export interface Patch {
  add(part: KeyPart): void
  /** After `unfit`, the key must be copied again, and is then written whole. */
  apply(expiresAtMs: number | null): Promise<'written' | 'same' | 'unfit'>
}

export interface PatchTarget {
  readonly keys: KeyReader
  targetOf(database: number): Promise<{ readonly client: Pick<Client<Buffer>, 'run' | 'atomic'> }>
}

/** No Latin-1 text can be mistaken for it. */
const hashOf = (text: string) => `\u0100${createHash('sha256').update(text, 'latin1').digest('base64')}`

/** An item in the form of KEY.LOAD. */
type Item = readonly Bytes[]

class Baseline {
  /** By name, with the number of the last read that has found it. A list has `elements` instead. */
  readonly values = new Map<string, { print: string | number; read: number }>()
  readonly elements: string[] = []
  type: KeyPart['type'] | null = null
  expiresAtMs: number | null = null
  /** The item with a stream's IDs and counters. */
  state: Item | null = null
  revision = 0
  /** The size of what the latest read has found. */
  bytes = 1
  private read = 0

  get isComplete(): boolean {
    return this.bytes <= baselineBytesMax
  }

  /** Starts another read of the key, which updates the baseline in place. */
  restart(): this {
    this.read++
    this.bytes = 1
    return this
  }

  /** Returns the items that differ from what it had. A scan can repeat an item. */
  add(part: KeyPart): Item[] {
    const { type, elements } = part
    const changed: Item[] = []
    this.type = type
    this.expiresAtMs = part.expiresAtMs
    if (!this.isComplete) return changed
    forEachItem(part, 'exact', (name, value, at) => {
      const isLong = type !== 'list' && typeof value === 'string' && value.length > valueLengthMax
      const print = isLong ? hashOf(value) : value
      this.bytes += itemBytes + name.length + (typeof print === 'string' ? print.length : 0)
      if (type === 'list') return void this.elements.push(value as string)
      if (type === 'stream' && name === '["state"]') this.state = [Buffer.from(elements[at]!)]
      const known = this.values.get(name)
      if (known?.print === print) known.read = this.read
      else {
        this.values.set(name, { print, read: this.read })
        changed.push(elements.slice(at, at + stepOf(type)))
      }
    })
    return changed
  }

  /** Forgets the names that the latest read has not found, and returns them. */
  takeRemoved(): string[] {
    const removed: string[] = []
    this.values.forEach(({ read }, name) => void (read !== this.read && removed.push(name)))
    for (const name of removed) this.values.delete(name)
    return removed
  }
}

export class Patches {
  private readonly target: PatchTarget
  private readonly baselines = new LRUCache<string, Baseline>({
    maxSize: baselineBytesMax,
    sizeCalculation: ({ bytes }) => bytes,
  })
  /** The keys to write whole: the next time, or always. */
  private readonly unfit = new LRUCache<string, 'once' | 'always'>({ max: unfitMax })

  constructor(target: PatchTarget) {
    this.target = target
  }

  /** Returns null if the key of this first part must be written whole. */
  async start(database: number, { key, type }: KeyPart): Promise<Patch | null> {
    const id = idOf(database, key)
    const unfit = this.unfit.get(id)
    if (unfit === 'once') this.unfit.delete(id)
    if (type === 'string' || unfit !== undefined) return null
    const { client } = await this.target.targetOf(database)
    // A patch only saves writes, so a key that cannot be read here is written whole.
    const before = await this.baselineOf(database, key, client).catch(() => null)
    if (before?.isComplete === false) this.unfit.set(id, 'always')
    if (before?.type !== type || !before.isComplete) return null
    const { revision, expiresAtMs: expiryBefore } = before
    const after = type === 'list' ? new Baseline() : before.restart()
    // A baseline that is updated in place is that of the destination only once the whole patch is applied.
    if (after === before) this.baselines.delete(id)
    const changed: Item[] = []
    let bytes = 0
    const apply = async (expiresAtMs: number | null) => {
      const edits =
        after.isComplete && bytes <= patchBytesMax ? editsOf(after, before.elements, changed) : null
      if (edits === null) return false
      const commands = transactionsOf(key, type, edits)
      // A key that an edit empties loses its expiry.
      if (commands.length > 0 || expiresAtMs !== expiryBefore)
        commands.push([
          ...(commands.pop() ?? []),
          expiresAtMs === null ? ['PERSIST', key] : ['PEXPIREAT', key, expiresAtMs],
        ])
      after.revision = revision
      this.baselines.delete(id)
      for (const some of commands) {
        const { replies } = await client.atomic([
          ['KEY.GUARD', key, after.revision],
          ['KEY.MARKED', key],
          ...some,
          ['KEY.MARK', key],
          ['KEY.REVISION', key],
        ])
        after.revision = Number(replies.at(-1))
      }
      this.baselines.set(id, after)
      return commands.length > 0 ? 'written' : 'same'
    }
    return {
      add: part => {
        for (const item of bytes <= patchBytesMax ? after.add(part) : []) {
          changed.push(item)
          bytes += itemBytes + bytesOf(item)
        }
      },
      apply: async expiresAtMs => {
        const outcome = await apply(expiresAtMs).catch(error => {
          if (!(error instanceof CallError) || isTransient(error)) throw error
          return false as const
        })
        if (outcome === false) this.unfit.set(id, 'once')
        return outcome || 'unfit'
      },
    }
  }

  private async baselineOf(
    database: number,
    key: Buffer,
    client: Pick<Client<Buffer>, 'run'>,
  ): Promise<Baseline | null> {
    // The revision is read first, so that a change during the read fails the guard.
    const revision = Number(await client.run('KEY.REVISION', key))
    const known = this.baselines.get(idOf(database, key))
    if (known?.revision === revision) return known
    let [baseline, isWhole] = [new Baseline(), false]
    await this.target.keys.read(database, [key], {
      add: async part => {
        if (part.isFirst) baseline = new Baseline()
        baseline.add(part)
        isWhole = part.isLast
      },
      abandon: async () => {},
      leaveOut: () => {},
    })
    return isWhole ? Object.assign(baseline, { revision }) : null
  }
}

/** Returns null if the key is better written whole. */
function editsOf(after: Baseline, listBefore: readonly string[], changed: readonly Item[]): Edit[] | null {
  const { type } = after
  if (type === 'list') return listEdits(listBefore, after.elements)
  const removed = after.takeRemoved()
  if (removed.length + changed.length > after.values.size) return null
  const loads = changed.map((item): Edit => ['KEY.LOAD', [], item])
  // A stream exists without entries, and its state must follow their removal. Any other key must not become empty.
  if (type !== 'stream') return [...loads, ...removalsOf(type!, removed)]
  // XDEL raises the highest deleted ID, which the source does not do when it trims.
  if (removed.length > 0) loads.push(['KEY.LOAD', [], after.state!])
  // Entries can only be appended. KEY.LOAD rejects any other, and the stream is then written whole.
  return [...removalsOf(type, removed), ...loads]
}

const bytesOf = (words: readonly Uint8Array[]) => words.reduce((sum, { length }) => sum + length, 0)

/** Merges adjacent edits into commands, and those into transactions. */
function transactionsOf(key: Buffer, type: KeyPart['type'], edits: readonly Edit[]): AtomicCommand[][] {
  const transactions: [name: string, fixed: Edit[1], items: Uint8Array[]][][] = []
  let [bytes, items] = [0, call.itemsMax]
  for (const [name, fixed, more] of edits) {
    if (bytes >= call.bytesMax || items >= call.itemsMax) {
      transactions.push([])
      bytes = items = 0
    }
    const commands = transactions.at(-1)!
    const last = commands.at(-1)
    if (more.length > 0 && last?.[0] === name && isDeepStrictEqual(last[1], fixed)) last[2].push(...more)
    else commands.push([name, fixed, [...more]])
    bytes += bytesOf(fixed) + bytesOf(more)
    items++
  }
  return transactions.map(commands =>
    commands.map(([name, fixed, elements]): AtomicCommand => {
      if (name === 'KEY.LOAD')
        return [name, key, encodeWhole({ type, how: 'more', expiresAtMs: null, elements })]
      return name === 'XGROUP'
        ? [name, fixed[0]!, key, ...fixed.slice(1)]
        : [name, key, ...fixed, ...elements]
    }),
  )
}
