import { slotOf } from '../../../base/api/slot.ts'
import { Malformed } from '../../../base/lib/byte-reader.ts'
import { type Bytes, emptyBytes, toLatin1 } from '../../../base/lib/bytes.ts'
import { batchesOf, groupBy } from '../../../base/lib/lists.ts'
import { packedLength, packInto } from '../../../base/lib/packed.ts'
import { largeLimits, limits } from '../../../core/keyspace/limits.ts'
import { parseItem, type StreamItem } from '../../../core/keyspace/redis-streams/items.ts'
import type { LoadedType } from '../../../core/keyspace/types/whole-value.ts'
import { stepOf } from '../items.ts'
import type { KeySink } from '../source.ts'
import type { RedisCommand, RedisConnection } from './connection.ts'
import { ErrorReply, isTooLarge, type RedisReply } from './replies.ts'
import { isNoSuchKey, StreamChanged, streamItemsOf, wholeStreamOf } from './stream-reader.ts'

export interface RedisSink extends KeySink {
  /** Called with true before a stream is read, and with false afterward if it has no groups. */
  onStream?(name: Buffer, mayHaveGroups: boolean): void
}

/** Optional commands that the server supports. */
export interface RedisFeatures {
  /** PEXPIRETIME, since Redis 7.0. Without it, expiry times are computed from PTTL and the local clock. */
  readonly hasExpiryTimes: boolean
  /** Hash fields may have their own expiry times. */
  readonly hasFieldExpiries: boolean
  /** It limits its replies, as a Roundhouse node does, so values can be read without knowing their sizes. */
  readonly limitsReplies?: boolean
}

/** A key up to this size is read with one command, and therefore atomically. */
const wholeElementsMax = 1_000
/** The estimated reply size of one pipeline, assuming 1 KiB per element. */
const pipelineBytesMax = 4 * 1024 * 1024
/** Limits the error of that estimate. */
const pipelineKeysMax = 250
const elementBytes = 1024
/** With up to 64 shards, the keys of one MGET are in one shard. */
const slotsPerRead = 256
/** The size of one part of a large key. */
const partBytesMax = 512 * 1024
const pageCounts = { first: 100, min: 10, max: 5_000 }
/** A key that keeps being recreated with another type is skipped after this many attempts. */
const triesMax = 5
/** Each page of a list repeats this many elements of the previous page, to detect that the list has shifted. */
const overlapElements = 8
/** A list that shifts is read again with a single LRANGE, which blocks the source and is held in memory, up to this size. */
const atomicList = { elementsMax: 2_000_000, bytesMax: 256 * 1024 * 1024 }
const valueBytesMax = largeLimits.valueBytesMax
const overLimit = 'with a stream entry, group name or consumer name that exceeds its limit'
const tooLong = `with more than ${valueBytesMax / 1024 / 1024} MiB in one value`

interface TypeFacts {
  readonly size: string
  readonly whole: (name: Buffer) => RedisCommand
  /** Null if the type has no scan command. */
  readonly scan: string | null
  /** The number of reply items per element. */
  readonly step: 1 | 2
}

const types: Readonly<Record<LoadedType, TypeFacts>> = {
  string: { size: 'STRLEN', whole: name => ['GET', name], scan: null, step: 1 },
  list: { size: 'LLEN', whole: name => ['LRANGE', name, '0', '-1'], scan: null, step: 1 },
  set: { size: 'SCARD', whole: name => ['SMEMBERS', name], scan: 'SSCAN', step: 1 },
  hash: { size: 'HLEN', whole: name => ['HGETALL', name], scan: 'HSCAN', step: 2 },
  zset: { size: 'ZCARD', whole: name => ['ZRANGE', name, '0', '-1', 'WITHSCORES'], scan: 'ZSCAN', step: 2 },
  stream: {
    size: 'XLEN',
    whole: name => ['XINFO', 'STREAM', name, 'FULL', 'COUNT', String(wholeElementsMax)],
    scan: null,
    step: 1,
  },
}
const isKnown = (type: string): type is LoadedType => Object.hasOwn(types, type)

type Source = Pick<RedisConnection, 'send' | 'rejection'>

interface Found {
  readonly name: Buffer
  readonly type: LoadedType
}

/**
 * Reads keys with ordinary commands in pipelines: small keys whole, large keys in pages. There is no snapshot, so a
 * concurrent change may or may not be included.
 */
export class RedisReader {
  private readonly connection: Source
  private readonly features: RedisFeatures
  private readonly sink: RedisSink

  constructor(connection: Source, features: RedisFeatures, sink: RedisSink) {
    this.connection = connection
    this.features = features
    this.sink = sink
  }

  async read(names: readonly Buffer[]): Promise<void> {
    let left = this.features.limitsReplies ? await this.readStrings(names) : names
    for (let tries = 0; left.length > 0 && tries < triesMax; tries++) left = await this.readOnce(left)
    for (const name of left) this.sink.leaveOut(name, 'whose type kept changing')
  }

  /** Reads small strings with one command per key instead of four. Returns the other keys, and all of an MGET that fails. */
  private async readStrings(names: readonly Buffer[]): Promise<Buffer[]> {
    const others: Buffer[] = []
    for (const some of groupBy(names, name => Math.floor(slotOf(name) / slotsPerRead)).values()) {
      const [reply] = await this.connection.send([['MGET', ...some]])
      const strings = some.flatMap((key, i) => {
        const value: Buffer | null = Array.isArray(reply) ? reply[i] : null
        if (value !== null && value.length <= partBytesMax)
          return [{ key, elements: [value], bytes: value.length }]
        others.push(key)
        return []
      })
      for (const [i, expiry] of (
        await this.send(strings.map(({ key }) => this.expiryCommand(key)))
      ).entries()) {
        const expiresAtMs = this.expiryOf(expiry)
        if (expiresAtMs !== undefined)
          await this.sink.add({ ...strings[i]!, type: 'string', expiresAtMs, isFirst: true, isLast: true })
      }
    }
    return others
  }

  /** Returns the keys whose type changed while they were read. */
  private async readOnce(names: readonly Buffer[]): Promise<Buffer[]> {
    const found: Found[] = []
    for (const [i, reply] of (await this.send(names.map(name => ['TYPE', name]))).entries()) {
      const [name, type] = [names[i]!, String(reply)]
      if (type === 'none') continue
      if (reply instanceof ErrorReply) this.sink.leaveOut(name, "that the source's user may not read")
      else if (name.length === 0) this.sink.leaveOut(name, 'with an empty name')
      else if (name.length > limits.keyBytesMax)
        this.sink.leaveOut(name, `with a name over ${limits.keyBytesMax} bytes`)
      else if (isKnown(type)) found.push({ name, type })
      else this.sink.leaveOut(name, `of type ${type}`)
      if (type === 'stream') this.sink.onStream?.(name, true)
    }
    if (found.length === 0) return []

    const changed: Buffer[] = []
    const long: Found[] = []
    const short: (Found & { readonly bytes: number })[] = []
    const sizes = await this.send(found.map(({ name, type }) => [types[type].size, name]))
    for (const [i, each] of found.entries()) {
      const size = sizes[i]
      if (typeof size !== 'number') changed.push(each.name)
      else if (each.type !== 'string' && size > wholeElementsMax) long.push(each)
      else if (each.type === 'string' && size > valueBytesMax) this.sink.leaveOut(each.name, tooLong)
      else if (size > partBytesMax && this.sink.defer) this.sink.defer(each.name)
      else short.push({ ...each, bytes: each.type === 'string' ? size : size * elementBytes })
    }
    for (const some of batchesOf(short, pipelineKeysMax, pipelineBytesMax, each => each.bytes))
      changed.push(...(await this.readShort(some, long)))
    for (const each of long)
      if (this.sink.defer) this.sink.defer(each.name)
      else if (!(await this.readLong(each))) changed.push(each.name)
    return changed
  }

  /** Adds the keys that turn out to be too large to `long`. It is null for a list that cannot be read in pages. */
  private async readShort(found: readonly Found[], long: Found[] | null): Promise<Buffer[]> {
    const changed: Buffer[] = []
    // The expiry is read last, so a key that is deleted between the two commands is skipped.
    const replies = await this.send(
      found.flatMap(({ name, type }) => [types[type].whole(name), this.expiryCommand(name)]),
      long !== null,
    )
    const fieldExpiries = await this.fieldExpiries(
      found,
      found.map((_, i) => replies[2 * i]!),
    )
    for (const [i, { name, type }] of found.entries()) {
      const value = replies[2 * i]!
      const expiresAtMs = this.expiryOf(replies[2 * i + 1]!)
      if (isTooLarge(value)) long!.push({ name, type })
      else if (value instanceof ErrorReply) changed.push(name)
      if (value instanceof ErrorReply || value === null || expiresAtMs === undefined) continue
      const stream = type === 'stream' ? wholeStreamOf(value) : undefined
      if (stream === null) {
        long!.push({ name, type })
        continue
      }
      if (stream?.hasGroups === false) this.sink.onStream?.(name, false)
      const reply = (type === 'string' ? [value] : value) as Buffer[]
      const elements = stream ? packedItems(stream.items) : elementsOf(type, reply, fieldExpiries[i]!)
      if (elements === null) {
        this.sink.leaveOut(name, stream ? overLimit : tooLong)
        continue
      }
      const parts = partsOf(type, elements)
      if (parts.length > 1 && this.sink.defer) {
        this.sink.defer(name)
        continue
      }
      for (let at = 0; at < parts.length; at++) {
        const { elements, bytes } = parts[at]!
        const isLast = at === parts.length - 1
        await this.sink.add({ key: name, type, elements, expiresAtMs, bytes, isFirst: at === 0, isLast })
      }
    }
    return changed
  }

  /** Returns false if the key's type changed. */
  private async readLong(found: Found): Promise<boolean> {
    const { name, type } = found
    // The latest part is held back until it is known whether it is the last, which carries the expiry.
    let held: Part | null = null
    let isFirst = true
    const put = async ({ elements, bytes }: Part, expiresAtMs: number | null, isLast: boolean) => {
      await this.sink.add({ key: name, type, elements, bytes, expiresAtMs, isFirst, isLast })
      isFirst = false
    }
    const pages =
      type === 'list'
        ? this.listPagesOf(name)
        : type === 'stream'
          ? this.streamPagesOf(name)
          : this.scanPagesOf(found)
    for await (const page of pages) {
      if (page === 'over-limit') {
        await this.sink.abandon()
        this.sink.leaveOut(name, overLimit)
        return true
      }
      if (page === 'read-whole' || page === 'unstable') {
        await this.sink.abandon()
        if (page === 'read-whole') return (await this.readShort([found], null)).length === 0
        this.sink.leaveOut(
          name,
          'with a very long list that changed while it was read (pause its clients and import again)',
        )
        return true
      }
      const elements = page && elementsOf(type, page, (await this.fieldExpiries([found], [page]))[0]!)
      if (elements === null) {
        await this.sink.abandon()
        if (page !== null) this.sink.leaveOut(name, tooLong)
        return page !== null
      }
      for (const part of partsOf(type, elements)) {
        if (held !== null) await put(held, null, false)
        held = part
      }
    }
    const expiresAtMs = this.expiryOf((await this.send([this.expiryCommand(name)]))[0]!)
    if (held === null || expiresAtMs === undefined) await this.sink.abandon()
    else await put(held, expiresAtMs, true)
    return true
  }

  /** Yields packed items, or null if the key or one of its groups has been deleted. */
  private async *streamPagesOf(name: Buffer): AsyncGenerator<Buffer[] | null | 'over-limit'> {
    try {
      let hasGroups = false
      for await (const items of streamItemsOf(this.connection, name)) {
        hasGroups ||= items.length > 0 && toLatin1(items[0]![0]!) === 'group'
        yield packedItems(items) ?? 'over-limit'
      }
      if (!hasGroups) this.sink.onStream?.(name, false)
    } catch (error) {
      if (!(error instanceof StreamChanged)) throw error
      yield null
    }
  }

  /** Yields null if the key has changed its type. A scan returns every element that exists throughout. */
  private async *scanPagesOf({ name, type }: Found): AsyncGenerator<Buffer[] | null> {
    const { scan, step } = types[type]
    let count = pageCounts.first
    let cursor = '0'
    do {
      const [reply] = await this.send([[scan!, name, cursor, 'COUNT', String(count)]])
      if (reply instanceof ErrorReply) return yield null
      const [next, page] = reply as [Buffer, Buffer[]]
      yield page
      cursor = String(next)
      if (page.length > 0) count = nextCount(page, step)
    } while (cursor !== '0')
  }

  /**
   * Yields null if the key has changed its type. Lists are read by index, so a push or pop at the head would repeat or skip
   * elements, and `+@read` includes neither WATCH nor MULTI. Pages therefore overlap: if a page starts with the end of the
   * previous one, it continues at the right element. Repeated values can hide a shift, so such a list is read whole if it fits.
   * If it does not, its first element must also stay the same and its length must not decrease.
   */
  private async *listPagesOf(name: Buffer): AsyncGenerator<Buffer[] | null | 'read-whole' | 'unstable'> {
    let count = pageCounts.first
    let overlap: Buffer[] = []
    let head: Buffer | undefined
    let [elements, bytes, lastLength] = [0, 0, 0]
    for (;;) {
      const range = [elements - overlap.length, elements + count - 1].map(String)
      const replies = await this.send(
        [
          ['LRANGE', name, ...range],
          ['LLEN', name],
          ['LINDEX', name, '0'],
        ],
        count > 1,
      )
      if (isTooLarge(replies[0])) {
        count = Math.ceil(count / 8)
        continue
      }
      if (replies.some(reply => reply instanceof ErrorReply)) return yield null
      const [all, length, first] = replies as [Buffer[], number, Buffer | null]
      const page = all.slice(overlap.length)
      head ??= all[0]
      elements += page.length
      bytes += bytesIn(page)
      const fits = length <= atomicList.elementsMax && length * bytes <= atomicList.bytesMax * elements
      const isContinued = overlap.every((each, i) => all[i]?.equals(each))
      const isStable =
        isContinued && length >= lastLength && (head === undefined || first?.equals(head) === true)
      if (!isStable) return yield fits ? 'read-whole' : 'unstable'
      if (page.length < count) return yield page
      overlap = page.slice(-overlapElements)
      if (fits && overlap.some((each, i) => i > 0 && each.equals(overlap[0]!))) return yield 'read-whole'
      yield page
      lastLength = length
      count = nextCount(page, 1)
    }
  }

  /**
   * For each hash, the expiries in the order of its fields: milliseconds since 1970, -1 for none, or -2 if the field no longer
   * exists. `values` are the replies with the keys' contents.
   */
  private async fieldExpiries(found: readonly Found[], values: readonly RedisReply[]): Promise<number[][]> {
    const commands = found.map(({ name, type }, i): RedisCommand | null => {
      const pairs = values[i]
      if (type !== 'hash' || !this.features.hasFieldExpiries || !Array.isArray(pairs)) return null
      const fields = pairs.filter((_, at) => at % 2 === 0)
      return fields.length === 0 ? null : ['HPEXPIRETIME', name, 'FIELDS', String(fields.length), ...fields]
    })
    const needed = commands.filter(command => command !== null)
    const replies = needed.length === 0 ? [] : await this.send(needed)
    let next = 0
    return commands.map(command => {
      const reply = command === null ? null : replies[next++]
      return Array.isArray(reply) ? reply : []
    })
  }

  private expiryCommand(name: Buffer): RedisCommand {
    return [this.features.hasExpiryTimes ? 'PEXPIRETIME' : 'PTTL', name]
  }

  /** Returns ms since 1970, null if the key never expires, or undefined if it no longer exists. */
  private expiryOf(reply: RedisReply): number | null | undefined {
    const ms = reply as number
    if (ms < 0) return ms === -1 ? null : undefined
    // Redis accepts any 64-bit time, and some applications use one of the largest to mean "never".
    return Math.min(this.features.hasExpiryTimes ? ms : Date.now() + ms, Number.MAX_SAFE_INTEGER)
  }

  /** Throws on every error reply except those about a key that has changed its type, is gone (XINFO) or is denied (TYPE). */
  private async send(
    commands: readonly RedisCommand[],
    mayBeTooLarge = false,
  ): Promise<readonly RedisReply[]> {
    const replies = await this.connection.send(commands)
    for (const [i, reply] of replies.entries()) {
      if (!(reply instanceof ErrorReply) || reply.code === 'WRONGTYPE' || isNoSuchKey(reply)) continue
      if (mayBeTooLarge && isTooLarge(reply)) continue
      if (commands[i]![0] !== 'TYPE' || !isKeyDenied(reply)) throw this.connection.rejection(reply)
    }
    return replies
  }
}

/** Redis has one error code for a denied command and a denied key. */
export const isKeyDenied = ({ text }: ErrorReply) => /^NOPERM .* to access .*\bkey/.test(text)

/** Returns null if an item exceeds a limit. */
function packedItems(items: readonly StreamItem[]): Buffer[] | null {
  try {
    for (const item of items) parseItem(item)
  } catch (error) {
    if (error instanceof Malformed) return null
    throw error
  }
  return items.map(item => {
    const bytes = Buffer.allocUnsafe(packedLength(item))
    packInto(bytes, 0, item)
    return bytes
  })
}

const bytesIn = (page: readonly Buffer[]) => page.reduce((sum, { length }) => sum + length, 0)

/** The number of elements that fit into one part, judging by the previous page. */
function nextCount(page: readonly Buffer[], step: number): number {
  const fitting = Math.floor((partBytesMax * page.length) / step / (bytesIn(page) + 1))
  return Math.max(pageCounts.min, Math.min(fitting, pageCounts.max))
}

interface Part {
  readonly elements: readonly Bytes[]
  readonly bytes: number
}

/** The elements in the form of KEY.LOAD (keyspace/types/whole-value.ts), or null if one is too large. */
function elementsOf(
  type: LoadedType,
  reply: readonly Buffer[],
  fieldExpiries: readonly number[],
): readonly Bytes[] | null {
  const { step } = types[type]
  for (let i = 0; i < reply.length; i += step)
    if (reply[i]!.length + (step === 2 ? reply[i + 1]!.length : 0) > valueBytesMax) return null
  if (type === 'zset') return reply.map((_, i) => reply[i ^ 1]!)
  if (type !== 'hash') return reply
  const elements: Bytes[] = []
  for (let i = 0; i < reply.length; i += 2) {
    const expiresAtMs = fieldExpiries[i / 2] ?? -1
    const expiry = expiresAtMs < 0 ? emptyBytes : Buffer.from(String(expiresAtMs))
    if (expiresAtMs >= -1) elements.push(reply[i]!, reply[i + 1]!, expiry)
  }
  return elements
}

function partsOf(type: LoadedType, elements: readonly Bytes[]): Part[] {
  const step = stepOf(type)
  const parts: Part[] = []
  let from = 0
  let bytes = 0
  for (let at = 0; at < elements.length; at += step) {
    let size = 0
    for (let i = at; i < at + step; i++) size += elements[i]!.length + 2
    if (at > from && bytes + size > partBytesMax) {
      parts.push({ elements: elements.slice(from, at), bytes })
      from = at
      bytes = 0
    }
    bytes += size
  }
  if (elements.length > from) parts.push({ elements: from === 0 ? elements : elements.slice(from), bytes })
  return parts
}
