import { ChunkReader } from '../../../base/lib/chunk-reader.ts'

/**
 * A RESP2 reply. A status is a string, and a bulk string is a Buffer. The parser also knows the RESP3 types that a tracking
 * connection receives: null, and maps and pushes, which become arrays.
 */
export type RedisReply = string | number | Buffer | null | ErrorReply | readonly RedisReply[]

/** An error reply, such as `-WRONGTYPE …`. It is an ordinary value, because it does not affect later replies. */
export class ErrorReply {
  readonly text: string

  constructor(text: string) {
    this.text = text
  }

  /** The first word, which Redis uses as the error code. */
  get code(): string {
    return this.text.split(' ', 1)[0]!
  }
}

/** A Roundhouse node has no error code of its own for this. */
export const isTooLarge = (reply: RedisReply | undefined) =>
  reply instanceof ErrorReply && reply.text.startsWith('ERR reply too large')

/** The server's response is not RESP. */
export class NotRedis extends Error {
  override readonly name = 'NotRedis'
}

const lineBytesMax = 64 * 1024
/** Redis's own limit. */
const bulkBytesMax = 512 * 1024 * 1024
/** The limit for nested arrays. CLUSTER SLOTS has four levels. */
const depthMax = 16
const digitsMax = 19

/** Bulk strings are views of the pushed buffers. `push` throws NotRedis. */
export class ReplyParser extends ChunkReader {
  private readonly onReply: (reply: RedisReply) => void
  /** The incomplete arrays, outermost first. */
  private readonly open: { readonly items: RedisReply[]; readonly length: number }[] = []

  constructor(onReply: (reply: RedisReply) => void) {
    super()
    this.onReply = onReply
  }

  protected read(bytes: Buffer, at: number): number {
    if (at === bytes.length) return at
    const kind = String.fromCharCode(bytes[at]!)
    if (!'+-:$*_%>'.includes(kind)) throw notRedis(bytes, at)
    // Most lines have a few bytes, for which a loop is several times faster than `indexOf`.
    let end = at + 1
    while (end + 1 < bytes.length && (bytes[end] !== 0x0d || bytes[end + 1] !== 0x0a)) end++
    if (end + 1 >= bytes.length) {
      if (bytes.length - at > lineBytesMax) throw notRedis(bytes, at)
      return at
    }
    const next = end + 2
    if (kind === '+' || kind === '-') {
      const text = bytes.toString('utf8', at + 1, end)
      this.put(kind === '+' ? text : new ErrorReply(text))
      return next
    }
    const number =
      kind === '_' && end === at + 1 ? -1 : integerIn(bytes, at + 1, end) * (kind === '%' ? 2 : 1)
    if (Number.isNaN(number) || (kind === '_' && end > at + 1)) throw notRedis(bytes, at)
    if (kind === ':') this.put(number)
    else if (number < 0) this.put(null)
    else if (kind !== '$') {
      if (this.open.length === depthMax) throw notRedis(bytes, at)
      if (number > 0) this.open.push({ items: [], length: number })
      else this.put([])
    } else {
      if (number > bulkBytesMax) throw notRedis(bytes, at)
      if (bytes.length < next + number + 2) {
        this.needs(next - at + number + 2)
        return at
      }
      this.put(bytes.subarray(next, next + number))
      return next + number + 2
    }
    return next
  }

  /** The last item completes its array, which may in turn complete the enclosing one. */
  private put(reply: RedisReply): void {
    for (let list = this.open.at(-1); list !== undefined; list = this.open.at(-1)) {
      list.items.push(reply)
      if (list.items.length < list.length) return
      this.open.pop()
      reply = list.items
    }
    this.onReply(reply)
  }
}

/** Returns NaN for anything else than a decimal integer. */
function integerIn(bytes: Buffer, from: number, to: number): number {
  const first = bytes[from] === 0x2d ? from + 1 : from
  let number = to > first && to - first <= digitsMax ? 0 : Number.NaN
  for (let at = first; at < to; at++) {
    const digit = bytes[at]! - 0x30
    number = digit >= 0 && digit <= 9 ? 10 * number + digit : Number.NaN
  }
  return first > from ? -number : number
}

function notRedis(bytes: Buffer, at: number): NotRedis {
  const seen = bytes.toString('latin1', at, at + 40).split(/[\r\n]/, 1)[0]!
  return new NotRedis(`it is not Redis; its response starts with ${JSON.stringify(seen)}`)
}
