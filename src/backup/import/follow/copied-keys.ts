/**
 * The ledger's entries for keys. Each has a *lifetime*: the time until which the copy exists unless a client deletes it. Until
 * then, a write requires the copy to be there, so a key that a client has deleted does not return, and one that has expired does.
 *
 * A lifetime is shortened before a write, and extended after it. That of a missing key is stored before the write too, to save a
 * call per key, but with the ID of its batch. It counts only once that ID has left the ledger's `batches`.
 */
import { randomBytes } from 'node:crypto'
import { toLatin1 } from '../../../base/lib/bytes.ts'
import type { KeyPart } from '../../restore/key-writer.ts'
import type { Retry } from '../source.ts'
import { Fingerprints } from './fingerprints.ts'
import type { Ledger } from './ledger.ts'

const knownMax = 3_000_000
/** How far the destination's clock may be ahead of this machine's. */
export const clocksApartMs = 5_000
const never = Number.POSITIVE_INFINITY

export class CopiedKeys {
  private readonly ledger: Ledger | null
  /**
   * The keys that never expire, and all others unless they are too many. A lookup for each change would make the ledger's shard
   * the bottleneck. After a failed call, these can lack a name that the ledger has, but only one whose key is not written.
   */
  private readonly known = { lasting: new Fingerprints(), others: new Fingerprints(), isComplete: true }
  private unfinished: Set<string> | null = null

  constructor(ledger: Ledger | null) {
    this.ledger = ledger
  }

  /** It must have ended before the first batch. Later calls do nothing. */
  async load(databases: readonly number[], retry: Retry): Promise<void> {
    const { ledger } = this
    if (ledger === null || this.unfinished !== null) return
    for (const database of databases)
      for await (const names of ledger.pages(database, retry))
        if (!names.every(name => this.remember(database, name, 0))) break
    this.unfinished = new Set((await retry(() => ledger.namesIn('batches'))).map(String))
  }

  /** No other batch may have one of these keys. */
  async start(database: number, names: readonly Buffer[]) {
    const { ledger, known, unfinished } = this
    const isLasting = names.map(name => known.lasting.has(name, database))
    const others = names.filter(
      (name, i) => !isLasting[i] && (!known.isComplete || known.others.has(name, database)),
    )
    const lifetimes = new Map(names.filter((_, i) => isLasting[i]).map(name => [toLatin1(name), never]))
    for (const [i, value] of ((await ledger?.valuesOf(database, others)) ?? []).entries()) {
      const [untilMs, batch = ''] = value?.split(' ') ?? []
      if (value !== undefined)
        lifetimes.set(toLatin1(others[i]!), unfinished!.has(batch) ? 0 : Number(untilMs))
    }
    const [batch, startedMs] = [randomBytes(6).toString('base64'), Date.now()]
    const before = (key: Buffer) => lifetimes.get(toLatin1(key)) ?? 0
    const exists = (key: Buffer, atMs = startedMs) => before(key) > atMs + clocksApartMs
    const written: [key: Buffer, untilMs: number][] = []
    return {
      isRecorded: (key: Buffer) => lifetimes.has(toLatin1(key)),
      /** Whether the key exists at that time unless a client has deleted it. */
      exists,
      /** Runs between reading and writing, so a process that was stopped meanwhile notices that another has taken over. */
      record: async (lastParts: readonly KeyPart[]) => {
        if (ledger === null || lastParts.length === 0) return
        await ledger.requireOwner()
        const entries: [Buffer, string][] = []
        for (const part of lastParts) {
          const [key, untilMs] = [Buffer.from(part.key), lifetimeOf(part)]
          written.push([key, untilMs])
          if (exists(key) && untilMs >= before(key)) continue
          entries.push([key, exists(key) ? `${untilMs}` : `${untilMs} ${batch}`])
          this.remember(database, key, 0)
        }
        if (entries.length > 0 && unfinished!.size < unfinished!.add(batch).size)
          await ledger.add('batches', [Buffer.from(batch)])
        await ledger.put(database, entries)
      },
      /** Runs once all writes have succeeded. A key that a client has `changed` is never created again. */
      end: async (changed: readonly Buffer[], deleted: readonly Buffer[]) => {
        const extended = written.filter(([key, untilMs]) => exists(key) && untilMs > before(key))
        const final = [
          ...changed.map(key => [key, never] as const),
          ...deleted.map(key => [key, null] as const),
        ]
        await ledger?.put(
          database,
          [...extended, ...final].map(([key, untilMs]) => [key, untilMs?.toString() ?? null]),
        )
        if (unfinished?.has(batch)) await ledger!.remove('batches', [Buffer.from(batch)])
        unfinished?.delete(batch)
        for (const [key, untilMs] of ledger === null ? [] : [...written, ...final])
          this.remember(database, key, untilMs)
      },
    }
  }

  /** Null forgets the key. Returns false if there is no capacity for it. */
  private remember(database: number, name: Buffer, untilMs: number | null): boolean {
    const { lasting, others } = this.known
    for (const each of [lasting, others]) each.delete(name, database)
    const fits = lasting.size + others.size < knownMax
    if (fits && untilMs !== null) (untilMs === never ? lasting : others).add(name, database)
    this.known.isComplete &&= fits
    return fits
  }
}

/** A hash also vanishes with its last field. One part of it shows only how long it lasts at least. */
function lifetimeOf({ type, elements, expiresAtMs }: KeyPart): number {
  let fieldsMs = type === 'hash' ? 0 : never
  for (let at = 2; fieldsMs < never && at < elements.length; at += 3)
    fieldsMs = Math.max(fieldsMs, Number(toLatin1(elements[at]!)) || never)
  return Math.min(expiresAtMs ?? never, fieldsMs)
}
