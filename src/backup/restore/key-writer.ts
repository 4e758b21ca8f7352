import { randomBytes } from 'node:crypto'
import { hashTag, slotOf, tagOfSlot } from '../../api/slot.ts'
import { limits } from '../../keyspace/limits.ts'
import { encodeWhole, type WholeValue } from '../../keyspace/types/whole-value.ts'
import type { Bytes } from '../../lib/bytes.ts'
import type { CallWindow } from './call-window.ts'

export interface KeyTarget {
  /** Each with all that it holds (keyspace/whole-value.ts); answers which count each belongs to. */
  load(keys: readonly (readonly [key: Buffer, value: Bytes])[]): Promise<readonly KeyOutcome[]>
  /** Absent: long keys are loaded where they belong, part by part, because nobody reads them yet. */
  readonly staging?: Staging
}

/** Long keys are loaded under another name of their slot, and renamed when they are whole. */
export interface Staging {
  has(key: Buffer): Promise<boolean>
  /** Gives it its own name and expiry, at once. */
  publish(staged: Buffer, key: Buffer, expiresAtMs: number | null, existing: Existing): Promise<KeyOutcome>
  remove(staged: Buffer): Promise<void>
}

/** new: what is there stays. */
export type Existing = 'new' | 'replace'

export type KeyOutcome = 'keys' | 'kept' | 'expired'

/**
 * A key, or a part of one that is too long for one call; the parts of a key come one after another. Its expiry is that of the last
 * part, where long keys are staged.
 */
export interface KeyPart extends Pick<WholeValue, 'type' | 'expiresAtMs' | 'elements'> {
  readonly key: Buffer
  /** About what it takes. */
  readonly bytes: number
  readonly isFirst: boolean
  readonly isLast: boolean
}

/** Of one call. */
const keysMax = 1_000
const callBytesMax = 512 * 1024
/** Of all that wait. */
const heldBytesMax = 8 * 1024 * 1024
/** What a key costs beside its bytes. */
const keyBytes = 512
/** Keys of so many slots are sent together: an entry with many keys costs the shards little more than one with a few. */
const slotsTogether = 256
/** What an interrupted attempt has left of a long key goes by itself. */
const stagedMs = 24 * 3_600_000

/** Writes keys by the thousand, and long ones part by part; each is there as a whole or not at all. */
export class KeyWriter {
  private readonly target: KeyTarget
  private readonly existing: Existing
  private readonly counts: Record<KeyOutcome, number>
  private readonly calls: CallWindow
  /** Not yet sent, by ranges of slots. */
  private readonly batches = new Map<number, Batch>()
  private heldBytes = 0
  /** Of keys that are not yet written. */
  private readonly names = new Set<string>()
  private long: LongKey | null = null
  private readonly suffix = `.importing-${randomBytes(6).toString('hex')}`

  constructor(target: KeyTarget, existing: Existing, counts: Record<KeyOutcome, number>, calls: CallWindow) {
    this.target = target
    this.existing = existing
    this.counts = counts
    this.calls = calls
  }

  /** `number`: see CallWindow. Throws what a part of a long key failed with. */
  async add(part: KeyPart, number: number): Promise<void> {
    const { key, isFirst, isLast, bytes } = part
    if (!isFirst || !isLast) return await this.addLong(part, number)
    await this.settleName(key)
    this.names.add(key.toString('latin1'))
    const range = Math.floor(slotOf(key) / slotsTogether)
    const batch = this.batches.get(range) ?? { range, number, keys: [], bytes: 0 }
    this.batches.set(range, batch)
    this.calls.hold(batch.number)
    batch.keys.push([key, encodeWhole({ ...part, how: this.existing })])
    batch.bytes += keyBytes + bytes
    this.heldBytes += keyBytes + bytes
    if (batch.keys.length >= keysMax || batch.bytes >= callBytesMax) await this.sendBatch(batch)
    else if (this.heldBytes > heldBytesMax)
      await this.sendBatch([...this.batches.values()].reduce((a, b) => (a.bytes < b.bytes ? b : a)))
  }

  /** Sends what waits; `calls` knows when it is written. */
  async send(): Promise<void> {
    for (const batch of this.batches.values()) await this.sendBatch(batch)
  }

  private async sendBatch({ range, keys, bytes, number }: Batch): Promise<void> {
    this.batches.delete(range)
    this.heldBytes -= bytes
    const load = async () => {
      for (const outcome of await this.target.load(keys)) this.counts[outcome]++
      for (const [key] of keys) this.names.delete(key.toString('latin1'))
    }
    await this.calls.begin(load, bytes, number)
  }

  /** The rest of the long key does not come; its number stays held. */
  async abandon(): Promise<void> {
    const { long } = this
    this.long = null
    if (long?.outcome === 'keys') await this.target.staging?.remove(long.name)
  }

  /** What is written later under a name counts. */
  private async settleName(key: Buffer): Promise<void> {
    if (!this.names.has(key.toString('latin1'))) return
    await this.send()
    await this.calls.settled()
  }

  private async addLong(part: KeyPart, number: number): Promise<void> {
    const { key, isFirst, isLast, expiresAtMs } = part
    const { existing } = this
    const { staging } = this.target
    if (isFirst) {
      await this.settleName(key)
      this.calls.hold(number)
      const isKept = staging !== undefined && existing === 'new' && (await staging.has(key))
      const name = staging === undefined ? key : stagedName(key, this.suffix)
      this.long = { name, number, outcome: isKept ? 'kept' : 'keys' }
    }
    const long = this.long!
    if (long.outcome === 'keys') {
      const how = !isFirst ? 'more' : staging === undefined ? existing : 'replace'
      const untilMs = staging === undefined ? expiresAtMs : Date.now() + stagedMs
      const value = encodeWhole({ ...part, how, expiresAtMs: untilMs })
      // If the cluster fails, there is nobody to remove it.
      this.long = null
      // One after another: elements have an order, and those that follow need their key.
      const [outcome] = await this.target.load([[long.name, value]])
      long.outcome = outcome!
      this.long = long
    }
    if (!isLast) return
    if (staging !== undefined && long.outcome === 'keys')
      long.outcome = await staging.publish(long.name, key, expiresAtMs, existing)
    this.counts[long.outcome]++
    this.calls.release(long.number)
    this.long = null
  }
}

interface Batch {
  readonly range: number
  /** Of its first key. */
  readonly number: number
  readonly keys: [key: Buffer, value: Bytes][]
  bytes: number
}

interface LongKey {
  /** Under which it is loaded. */
  readonly name: Buffer
  readonly number: number
  outcome: KeyOutcome
}

/** In the slot of the key, and if possible with the same beginning: what a user may write goes by that. */
function stagedName(key: Buffer, suffix: string): Buffer {
  const slot = slotOf(key)
  const tag = `{${tagOfSlot(slot)}}`
  const name = Buffer.concat([key, Buffer.from(hashTag(key) === key ? tag + suffix : suffix)])
  return slotOf(name) === slot && name.length <= limits.keyBytesMax ? name : Buffer.from(tag + suffix)
}
