import { randomBytes } from 'node:crypto'
import { hashTag, slotOf, tagOfSlot } from '../../base/api/slot.ts'
import { Arena } from '../../base/lib/arena.ts'
import type { Bytes } from '../../base/lib/bytes.ts'
import { limits } from '../../core/keyspace/limits.ts'
import { encodeWhole, type WholeValue } from '../../core/keyspace/types/whole-value.ts'
import type { CallWindow } from './call-window.ts'

export interface KeyTarget {
  /** Loads keys with their whole contents (keyspace/types/whole-value.ts), and returns the outcome of each. */
  load(keys: readonly (readonly [key: Buffer, value: Bytes])[]): Promise<readonly KeyOutcome[]>
  /** If absent, large keys are loaded in place, part by part. That is safe only while no client can read them. */
  readonly staging?: Staging
}

/** Large keys are loaded under a temporary name in the same slot, and renamed once they are complete. */
export interface Staging {
  has(key: Buffer): Promise<boolean>
  /** Atomically gives a staged key its real name and expiry. */
  publish(staged: Buffer, key: Buffer, expiresAtMs: number | null, existing: Existing): Promise<KeyOutcome>
  remove(staged: Buffer): Promise<void>
}

/** With `new`, existing keys are kept, with `marked` those that a client has written, and with `copied` also its deletions. */
export type Existing = Exclude<WholeValue['how'], 'more'>

export type KeyOutcome = 'keys' | 'kept' | 'expired'

/** A value that needs the rights of any other, but has expired, and replaces nothing. */
export const probe = encodeWhole({ type: 'string', how: 'new', expiresAtMs: 1, elements: [Buffer.alloc(0)] })

/** Decodes the reply of KEY.LOAD. */
export const outcomesOf = (letters: string): KeyOutcome[] =>
  Array.from(letters, letter => (letter === 'w' ? 'keys' : letter === 'k' ? 'kept' : 'expired'))

/**
 * A key, or a part of a key that is too large for one call. The parts of a key are consecutive. A staged key gets the
 * expiry of its last part.
 */
export interface KeyPart extends Pick<WholeValue, 'type' | 'expiresAtMs' | 'elements'> {
  readonly key: Buffer
  /** The approximate size. */
  readonly bytes: number
  readonly isFirst: boolean
  readonly isLast: boolean
  /** Replaces the writer's rule for this key. */
  readonly existing?: Existing
}

/** Limits for one call. */
const keysMax = 1_000
const callBytesMax = 512 * 1024
/** The total size of all unsent batches. */
const heldBytesMax = 8 * 1024 * 1024
/** The overhead counted for each key. */
const keyBytes = 512
/** Keys from this many slots share a batch, because the cost of an entry depends little on its number of keys. */
const slotsTogetherDefault = 256
/** The lifetime of a staged key, after which the remains of an interrupted attempt expire. */
const stagedMs = 24 * 3_600_000

/** Writes small keys in batches and large keys in parts. With staging, each key appears completely or not at all. */
export class KeyWriter {
  private readonly target: KeyTarget
  private readonly existing: Existing
  private readonly counts: Record<KeyOutcome, number>
  private readonly calls: CallWindow
  private readonly slotsTogether: number
  /** Unsent batches, by slot range. */
  private readonly batches = new Map<number, Batch>()
  private heldBytes = 0
  /** The names of the keys that are not yet written. */
  private readonly names = new Set<string>()
  private long: LongKey | null = null
  private readonly suffix = `.importing-${randomBytes(6).toString('hex')}`

  constructor(
    target: KeyTarget,
    existing: Existing,
    counts: Record<KeyOutcome, number>,
    calls: CallWindow,
    slotsTogether = slotsTogetherDefault,
  ) {
    this.slotsTogether = slotsTogether
    this.target = target
    this.existing = existing
    this.counts = counts
    this.calls = calls
  }

  /** `number` is the item's number in the CallWindow. Throws if a part of a large key fails. */
  async add(part: KeyPart, number: number): Promise<void> {
    const { key, isFirst, isLast, type, expiresAtMs, elements, bytes, existing: how = this.existing } = part
    if (!isFirst || !isLast) return await this.addLong(part, number)
    await this.settleName(key)
    this.names.add(key.toString('latin1'))
    const range = Math.floor(slotOf(key) / this.slotsTogether)
    let batch = this.batches.get(range)
    if (batch === undefined) {
      batch = { range, number, keys: [], bytes: 0, arena: new Arena() }
      this.batches.set(range, batch)
      this.calls.hold(number)
    }
    // The key may be a view of a large block, which the batch must not retain.
    batch.keys.push([Buffer.from(key), encodeWhole({ type, how, expiresAtMs, elements }, batch.arena)])
    batch.bytes += keyBytes + bytes
    this.heldBytes += keyBytes + bytes
    if (batch.keys.length >= keysMax || batch.bytes >= callBytesMax) await this.sendBatch(batch)
    else if (this.heldBytes > heldBytesMax)
      await this.sendBatch([...this.batches.values()].reduce((a, b) => (a.bytes < b.bytes ? b : a)))
  }

  /** Sends all pending batches. `calls` tracks when they are written. */
  async send(): Promise<void> {
    for (const batch of this.batches.values()) await this.sendBatch(batch)
  }

  private async sendBatch({ range, keys, bytes, number }: Batch): Promise<void> {
    this.batches.delete(range)
    this.heldBytes -= bytes
    const load = async () => {
      for (const outcome of await this.target.load(keys)) this.counts[outcome]++
      if (this.names.size > 0) for (const [key] of keys) this.names.delete(key.toString('latin1'))
    }
    await this.calls.start(load, bytes, number)
  }

  /** Discards the incomplete large key. Its number stays marked as unwritten. */
  async abandon(): Promise<void> {
    const { long } = this
    this.long = null
    if (long?.outcome === 'keys') await this.target.staging?.remove(long.name)
  }

  /** Waits for a pending write to the same key, so that writes apply in order. */
  private async settleName(key: Buffer): Promise<void> {
    if (!this.names.has(key.toString('latin1'))) return
    await this.send()
    await this.calls.settled()
  }

  private async addLong(part: KeyPart, number: number): Promise<void> {
    const { key, isFirst, isLast, expiresAtMs, existing = this.existing } = part
    const { staging } = this.target
    if (isFirst) {
      await this.settleName(key)
      this.calls.hold(number)
      const isRetained = staging !== undefined && existing === 'new' && (await staging.has(key))
      const name = staging === undefined ? key : stagedName(key, this.suffix)
      this.long = {
        name,
        number,
        outcome: isRetained ? 'kept' : 'keys',
        canExpire: part.type === 'hash',
      }
    }
    const long = this.long!
    if (long.outcome === 'keys') {
      const how = !isFirst ? 'more' : staging === undefined ? existing : 'replace'
      const untilMs = staging === undefined ? expiresAtMs : Date.now() + stagedMs
      const load = async (how: WholeValue['how']) =>
        (await this.target.load([[long.name, encodeWhole({ ...part, how, expiresAtMs: untilMs })]]))[0]!
      // If the call fails, the cluster is probably unavailable, so `abandon` must not try to remove the key.
      this.long = null
      // Parts are sent sequentially, because elements are ordered and later parts need the key to exist.
      long.outcome = await load(how)
      if (long.outcome === 'expired' && long.canExpire) long.outcome = await load('replace')
      long.canExpire &&= part.elements.every((each, i) => i % 3 < 2 || each.length > 0)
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
  /** The number of its first key. */
  readonly number: number
  readonly keys: [key: Buffer, value: Bytes][]
  readonly arena: Arena
  bytes: number
}

interface LongKey {
  /** The name under which the key is being loaded. */
  readonly name: Buffer
  readonly number: number
  outcome: KeyOutcome
  /** The key is a hash whose fields so far all expire, so it may vanish although its later fields live on. */
  canExpire: boolean
}

/** A name in the key's slot. It starts with the key if possible, because access rules usually match prefixes. */
function stagedName(key: Buffer, suffix: string): Buffer {
  const slot = slotOf(key)
  const tag = `{${tagOfSlot(slot)}}`
  const name = Buffer.concat([key, Buffer.from(hashTag(key) === key ? tag + suffix : suffix)])
  return slotOf(name) === slot && name.length <= limits.keyBytesMax ? name : Buffer.from(tag + suffix)
}
