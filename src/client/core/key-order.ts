import { hashTag } from '../../base/api/slot.ts'
import { type Bytes, latin1Of } from '../../base/lib/bytes.ts'

/** The pending calls on one key or hash tag. */
interface Line<Member> {
  readonly name: string
  holders: number
  isExclusive: boolean
  /** In the order of the calls. Null while none waits. */
  waiting: Set<Entry<Member>> | null
}

interface Entry<Member> {
  readonly member: Member
  readonly lines: readonly Line<Member>[]
  readonly isExclusive: boolean
  /** The number of lines in which it still waits. */
  missing: number
}

/**
 * Orders a write across shards with the other calls on its keys and hash tags. A stream keeps the order of the calls within a shard
 * (call-queue.ts), so those share a line. A write across shards has no such stream, and holds its lines alone. A call enters all its
 * lines at once, and each line is served in order, so no calls can wait for each other.
 */
export class KeyOrder<Member extends { readonly keys: readonly Bytes[] }> {
  private readonly lines = new Map<string, Line<Member>>()
  private readonly entries = new Map<Member, Entry<Member>>()
  private exclusives = 0

  /** Whether any call holds its lines alone, or waits to. Otherwise a read has no write to wait for. */
  get isContended(): boolean {
    return this.exclusives > 0
  }

  /** Returns false if the call must wait until `leave` returns it. */
  enter(member: Member, isAcrossShards: boolean): boolean {
    const all = member.keys.map(key => this.lineOf(key))
    const lines = all.length === 1 ? all : [...new Set(all)]
    // A call that waits for one key must not be passed on its other keys.
    const isExclusive =
      isAcrossShards ||
      (lines.length > 1 && lines.some(line => line.waiting !== null || !admits(line, false)))
    const entry = { member, lines, isExclusive, missing: 0 }
    for (const line of lines) {
      if (line.waiting === null && admits(line, isExclusive)) hold(line, isExclusive)
      else {
        line.waiting ??= new Set()
        line.waiting.add(entry)
        entry.missing++
      }
    }
    this.entries.set(member, entry)
    if (isExclusive) this.exclusives++
    return entry.missing === 0
  }

  /** Removes a call in any state, and returns those that may start now, in their order on each key. */
  leave(member: Member): Member[] {
    const entry = this.entries.get(member)
    if (entry === undefined) return []
    this.entries.delete(member)
    if (entry.isExclusive) this.exclusives--
    const ready: Member[] = []
    for (const line of entry.lines) {
      if (line.waiting?.delete(entry) !== true) line.holders--
      for (const next of line.waiting ?? []) {
        if (!admits(line, next.isExclusive)) break
        line.waiting!.delete(next)
        hold(line, next.isExclusive)
        if (--next.missing === 0) ready.push(next.member)
      }
      if (line.waiting?.size === 0) line.waiting = null
      if (line.holders === 0) this.lines.delete(line.name)
    }
    return ready
  }

  private lineOf(key: Bytes): Line<Member> {
    const tag = hashTag(key)
    const name = latin1Of(tag, 0, tag.length)
    let line = this.lines.get(name)
    if (line === undefined) {
      line = { name, holders: 0, isExclusive: false, waiting: null }
      this.lines.set(name, line)
    }
    return line
  }
}

const admits = (line: Line<unknown>, isExclusive: boolean) =>
  line.holders === 0 || !(isExclusive || line.isExclusive)

function hold(line: Line<unknown>, isExclusive: boolean): void {
  line.holders++
  line.isExclusive = isExclusive
}
