/**
 * HPACK header compression (RFC 7541). The decoder maintains the peer's dynamic table. The encoder is stateless and
 * writes literals, so the most common blocks are encoded only once.
 *
 * A block that does not modify the table decodes to the same headers until the table changes. Clients repeat their
 * headers, so the decoder caches short blocks and decodes most of them with one lookup.
 */
import { ConnectionError, errorCodes } from './frame.ts'
import { decodeHuffman } from './huffman.ts'

/** Alternating names and values. Names are not normalized, because HTTP/2 requires lowercase. */
export type HeaderList = readonly string[]

export function headerOf(list: HeaderList, name: string): string | undefined {
  for (let i = 0; i < list.length; i += 2) if (list[i] === name) return list[i + 1]
  return undefined
}

/** The static table of appendix A. Indexes start at 1. */
const staticTable: readonly (readonly [name: string, value: string])[] = [
  [':authority', ''],
  [':method', 'GET'],
  [':method', 'POST'],
  [':path', '/'],
  [':path', '/index.html'],
  [':scheme', 'http'],
  [':scheme', 'https'],
  [':status', '200'],
  [':status', '204'],
  [':status', '206'],
  [':status', '304'],
  [':status', '400'],
  [':status', '404'],
  [':status', '500'],
  ['accept-charset', ''],
  ['accept-encoding', 'gzip, deflate'],
  ['accept-language', ''],
  ['accept-ranges', ''],
  ['accept', ''],
  ['access-control-allow-origin', ''],
  ['age', ''],
  ['allow', ''],
  ['authorization', ''],
  ['cache-control', ''],
  ['content-disposition', ''],
  ['content-encoding', ''],
  ['content-language', ''],
  ['content-length', ''],
  ['content-location', ''],
  ['content-range', ''],
  ['content-type', ''],
  ['cookie', ''],
  ['date', ''],
  ['etag', ''],
  ['expect', ''],
  ['expires', ''],
  ['from', ''],
  ['host', ''],
  ['if-match', ''],
  ['if-modified-since', ''],
  ['if-none-match', ''],
  ['if-range', ''],
  ['if-unmodified-since', ''],
  ['last-modified', ''],
  ['link', ''],
  ['location', ''],
  ['max-forwards', ''],
  ['proxy-authenticate', ''],
  ['proxy-authorization', ''],
  ['range', ''],
  ['referer', ''],
  ['refresh', ''],
  ['retry-after', ''],
  ['server', ''],
  ['set-cookie', ''],
  ['strict-transport-security', ''],
  ['transfer-encoding', ''],
  ['user-agent', ''],
  ['vary', ''],
  ['via', ''],
  ['www-authenticate', ''],
]

/** The default SETTINGS_HEADER_TABLE_SIZE, which we do not change. */
const tableBytesMax = 4096
/** Added to the size of each entry's name and value (section 4.1). */
const entryOverheadBytes = 32
/** Size limit of a cached block. Clients without a dynamic table repeat one long block, which may hold a password. */
const cachedBlockBytesMax = 512
/** Size limit of the cache. Each block counts as at least 128 bytes. */
const cachedBytesMax = 8 * 1024

export interface HeaderLimits {
  /** SETTINGS_MAX_HEADER_LIST_SIZE, which counts names, values and 32 bytes per field. */
  readonly listBytesMax: number
}

export class HeaderDecoder {
  private readonly limits: HeaderLimits
  /** The dynamic table, oldest entry first. Index 62 is the last element. */
  private readonly table: (readonly [name: string, value: string])[] = []
  private tableBytes = 0
  private capacity = tableBytesMax
  /** Cache of decoded blocks, valid for the current contents of the table. */
  private readonly cache = new Map<string, HeaderList>()
  private cachedBytes = 0
  /** The newest entry of the cache. A client usually repeats one block, and comparing it costs less than a lookup. */
  private last: { readonly block: Buffer; readonly list: HeaderList } | null = null
  private bytes!: Buffer
  private at = 0

  constructor(limits: HeaderLimits) {
    this.limits = limits
  }

  /**
   * Decodes a complete block. Returns null if it exceeds the limit, but still applies it to the table. Throws
   * ConnectionError if it is malformed, because the two sides' tables are then permanently out of sync.
   */
  decode(block: Buffer): HeaderList | null {
    if (this.last?.block.equals(block) === true) return this.last.list
    const isShort = block.length <= cachedBlockBytesMax
    const key = isShort ? block.toString('latin1') : ''
    const known = isShort ? this.cache.get(key) : undefined
    if (known !== undefined) return known
    this.bytes = block
    this.at = 0
    const list: string[] = []
    let listBytes = 0
    let isTableChanged = false
    while (this.at < block.length) {
      const first = block[this.at]!
      if ((first & 0xe0) === 0x20) {
        if (listBytes > 0) throw broken('table size update after a field')
        this.resize(this.integer(5))
        isTableChanged = true
        continue
      }
      let name: string
      let value: string
      if ((first & 0x80) !== 0) {
        const entry = this.entry(this.integer(7))
        name = entry[0]
        value = entry[1]
      } else {
        const isAdded = (first & 0xc0) === 0x40
        const index = this.integer(isAdded ? 6 : 4)
        name = index === 0 ? this.text() : this.entry(index)[0]
        value = this.text()
        if (isAdded) {
          this.add(name, value)
          isTableChanged = true
        }
      }
      listBytes += name.length + value.length + entryOverheadBytes
      if (listBytes <= this.limits.listBytesMax) list.push(name, value)
    }
    if (isTableChanged) {
      this.cache.clear()
      this.cachedBytes = 0
      this.last = null
    }
    if (listBytes > this.limits.listBytesMax) return null
    if (!isTableChanged && isShort && this.cachedBytes < cachedBytesMax) {
      this.cache.set(key, list)
      this.last = { block: Buffer.from(block), list }
      this.cachedBytes += Math.max(128, key.length)
    }
    return list
  }

  private entry(index: number): readonly [name: string, value: string] {
    const found =
      index <= staticTable.length
        ? staticTable[index - 1]
        : this.table[this.table.length - (index - staticTable.length)]
    if (found === undefined) throw broken(`unknown index ${index}`)
    return found
  }

  /** Reads an integer with a prefix of `bits` bits (section 5.1). */
  private integer(bits: number): number {
    const max = 2 ** bits - 1
    let value = this.bytes[this.at++]! & max
    if (value < max) return value
    for (let shift = 0; shift <= 21; shift += 7) {
      const byte = this.bytes[this.at++]
      if (byte === undefined) break
      value += (byte & 0x7f) << shift
      if (byte < 0x80) return value
    }
    throw broken('truncated or oversized integer')
  }

  private text(): string {
    const first = this.bytes[this.at]
    if (first === undefined) throw broken('truncated field')
    const length = this.integer(7)
    const from = this.at
    const to = from + length
    if (to > this.bytes.length) throw broken('truncated field')
    this.at = to
    if (first < 0x80) return this.bytes.toString('latin1', from, to)
    const decoded = decodeHuffman(this.bytes, from, to)
    if (decoded === null) throw broken('invalid Huffman code')
    return decoded.toString('latin1')
  }

  private add(name: string, value: string): void {
    const bytes = name.length + value.length + entryOverheadBytes
    this.table.push([name, value])
    this.tableBytes += bytes
    this.evict()
  }

  private resize(capacity: number): void {
    if (capacity > tableBytesMax) throw broken(`table size ${capacity} exceeds the limit of ${tableBytesMax}`)
    this.capacity = capacity
    this.evict()
  }

  /** Evicts the oldest entries. An entry larger than the table empties it (section 4.4). */
  private evict(): void {
    let from = 0
    while (this.tableBytes > this.capacity) {
      const [name, value] = this.table[from++]!
      this.tableBytes -= name.length + value.length + entryOverheadBytes
    }
    if (from > 0) this.table.splice(0, from)
  }
}

function broken(description: string): ConnectionError {
  return new ConnectionError(errorCodes.compression, `invalid header block: ${description}`)
}

/** A table size update to 0 for the start of a block. It makes the peer's size limit irrelevant (section 4.2). */
export const noTable = Buffer.from([0x20])

/** Encodes a block that is independent of earlier ones: literals without indexing or Huffman coding. */
export function encodeHeaders(list: HeaderList): Buffer {
  const parts: Buffer[] = []
  for (let i = 0; i < list.length; i += 2) {
    const name = Buffer.from(list[i]!, 'latin1')
    const value = Buffer.from(list[i + 1]!, 'latin1')
    parts.push(Buffer.from([0]), integer(name.length), name, integer(value.length), value)
  }
  return Buffer.concat(parts)
}

/** Encodes an integer with a 7-bit prefix. */
function integer(value: number): Buffer {
  if (value < 0x7f) return Buffer.from([value])
  const bytes = [0x7f]
  let rest = value - 0x7f
  while (rest >= 0x80) {
    bytes.push((rest & 0x7f) | 0x80)
    rest = Math.floor(rest / 0x80)
  }
  bytes.push(rest)
  return Buffer.from(bytes)
}
