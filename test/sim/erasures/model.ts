/**
 * What a key may hold if clients only add unique tokens to it, and only flushes and restores erase it:
 *
 * - A token that was written before an erasure started is gone once the erasure is acknowledged.
 * - An acknowledged token is present unless an erasure can have followed it.
 * - A token keeps the position that its write reported. A restored list is whole.
 *
 * Times are positions in one order of all calls and returns.
 */

/** `end` is infinite unless the call is known to have taken effect. */
export interface Span {
  readonly start: number
  end: number
}

export interface Erasure extends Span {
  /** Null for all keys. */
  readonly keys: readonly string[] | null
}

/** Adds the same tokens to each of its keys. */
export interface Write extends Span {
  readonly keys: readonly string[]
  readonly tokens: readonly string[]
  /** The position of the first token, by key. */
  readonly positions: Map<string, number>
  /** A restore writes its keys one by one, and with `keep` only those that are missing. */
  readonly restore: 'overwrite' | 'keep' | null
  isRejected: boolean
}

export class ErasureModel {
  private readonly violated: (text: string) => void
  private readonly erasures: Erasure[] = []
  private readonly writes = new Map<string, Write[]>()
  private time = 0

  constructor(violated: (text: string) => void) {
    this.violated = violated
  }

  now(): number {
    return ++this.time
  }

  startFlush(): Span {
    const flush = { start: this.now(), end: Number.POSITIVE_INFINITY, keys: null }
    this.erasures.push(flush)
    return flush
  }

  startWrite(keys: readonly string[], tokens: readonly string[], restore: Write['restore'] = null): Write {
    const write: Write = {
      start: this.now(),
      end: Number.POSITIVE_INFINITY,
      keys,
      tokens,
      positions: new Map(restore === null ? [] : keys.map(key => [key, 0])),
      restore,
      isRejected: false,
    }
    for (const key of keys) this.writes.set(key, [...this.writesTo(key), write])
    if (restore === 'overwrite') this.erasures.push(write)
    return write
  }

  notePosition(write: Write, key: string, position: number): void {
    const known = write.positions.get(key) ?? position
    if (known !== position) this.violated(`${key} has ${write.tokens[0]} at ${known} and at ${position}`)
    write.positions.set(key, position)
  }

  /** Checks the result of a read that started at `start` and has just returned. */
  checkTokens(key: string, found: readonly string[], start: number): void {
    let explained = 0
    for (const write of this.writesTo(key)) {
      const [token] = write.tokens
      const position = found.indexOf(token!)
      if (position === -1) {
        if (!this.mayLack(key, write, start)) this.violated(`${key} lacks ${token}, which nothing erased`)
        continue
      }
      if (!this.mayHave(key, write, start)) this.violated(`${key} has ${token}, which was erased or rejected`)
      this.notePosition(write, key, position)
      if (write.tokens.every((each, i) => found[position + i] === each)) explained += write.tokens.length
      // A transaction that one key shows has taken effect in all.
      if (write.restore === null) write.end = Math.min(write.end, this.now())
    }
    if (explained !== found.length) this.violated(`${key} has ${found.join(' ')}, which no writes add up to`)
  }

  checkExists(key: string, exists: boolean, start: number): void {
    if (!exists) this.checkTokens(key, [], start)
    else if (!this.writesTo(key).some(write => this.mayHave(key, write, start)))
      this.violated(`${key} exists, although it was erased after its last write`)
  }

  get keys(): string[] {
    return [...this.writes.keys()]
  }

  private writesTo(key: string): readonly Write[] {
    return this.writes.get(key) ?? []
  }

  private mayHave(key: string, write: Write, readStart: number): boolean {
    return (
      !write.isRejected &&
      !this.isErased(key, write, ({ start, end }) => write.end < start && end < readStart)
    )
  }

  private mayLack(key: string, write: Write, readStart: number): boolean {
    return (
      write.end > readStart ||
      write.restore === 'keep' ||
      this.isErased(key, write, ({ end }) => end > write.start)
    )
  }

  private isErased(key: string, write: Write, fits: (erasure: Span) => boolean): boolean {
    return this.erasures.some(each => each !== write && (each.keys?.includes(key) ?? true) && fits(each))
  }
}
