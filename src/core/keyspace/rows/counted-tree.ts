import { BrokenInvariant } from '../../../base/lib/assert.ts'
import { firstWhere } from '../../../base/lib/bisect.ts'
import { latin1Of, readUint16, writeLatin1, writeUint16 } from '../../../base/lib/bytes.ts'
import { transientBytes, transientCopy } from '../../../base/lib/transient.ts'
import type { RowStore } from './row-store.ts'
import { decodeScore, numberKey, prefixes, readNumber, writeNumber, writeScore } from './rows.ts'

/**
 * The order of a sorted set: a counted B+ tree with one row per node. Leaves hold the entries, ordered by score and
 * then by member bytes. An inner node stores the number of entries under each child. Computing a rank, seeking to a
 * rank, inserting and removing each take one descent: O(log n) rows.
 *
 * ```
 *                       ┌──────────────────────────────────┐
 *   node 7, the root    │ →3 412 –∞ │ →6 390 (2.5, "kim")  │      inner: → node, entries under it, its lower bound
 *                       └────┬────────────┬────────────────┘
 *            ┌───────────────┘            └───────────┐
 *   node 3   │ →1 210 –∞ │ →2 202 (1, "fay") │       …
 *            └────┬────────────┬──────────┘
 *        ┌────────┘            └────────┐
 *   node 1   │ (0, "al") (0, "bo") … │  …                             leaf: entries
 *
 *  leaf    0 (1)  entries (2)   then each: score (8, a double)  length (2) member
 *  inner   1 (1)  children (2)  then each: node (8) entries (8)  score (8) length (2) member
 * ```
 * Numbers are big-endian. A node over 1,800 bytes is split, because LMDB stores rows of up to about 2,000 bytes inline.
 * A node under a quarter of that size is merged with a neighbor if both fit in one, and an empty node is deleted. A
 * member's row name is limited (element-names.ts), so a node fits at least three items and typically about 50: a
 * million members need four levels. In-order appends, such as timestamps as scores, leave full nodes behind.
 *
 * The caller can order a run of entries itself, with `insertAt` and `removeAt`. No bound that it searches for may then be
 * inside that run.
 *
 * The bound of a first child is ignored, because it receives everything smaller than its siblings. The rows depend only
 * on the sequence of calls, so replicas agree on them.
 *
 * Rejected alternatives:
 * - One row per entry plus range counts. A rank or insert would need several range seeks instead of point reads, and
 *   RowStore has no reverse cursor.
 * - A skip list with heights derived from the member's hash. A client could choose members to control the heights.
 *
 * A CountedTree instance serves one command. It reads each node once, modifies it in memory and writes it in `flush`.
 * Nodes stay encoded: at 300,000 members, decoding and encoding one descent took 45 µs, against 14 µs on the raw bytes.
 */
export interface Entry {
  readonly score: number
  /** latin1, as in row keys. */
  readonly member: string
}

/** A bound just before the entry equal to it. A null member sorts after every member with that score. */
export interface Bound {
  readonly score: number
  readonly member: string | null
}

type EntryVisitor = (score: number, bytes: Uint8Array, memberAt: number, end: number) => void

/** The tree's fields in a sorted set's header. The tree updates them. */
export interface TreeRoot {
  readonly generation: string
  root: number
  nextNode: number
}

interface Node {
  bytes: Uint8Array
  /**
   * True if `bytes` is a private copy that has not been flushed. Otherwise it belongs to the store and must not change.
   */
  isChanged: boolean
  /** See `startsOf`. Null until a search needs them, and again when they have moved. */
  starts: number[] | null
}

/** Where an entry is inserted. Null means that it is searched for. */
type Target = { readonly rank: number; readonly lowest: Bound } | 'highest' | null

/** A new child to add to an inner node. */
interface Child {
  readonly node: number
  readonly entries: number
  /** The lower bound, encoded as in a node: score, length and member. */
  readonly bound: Uint8Array
}

const nodeBytesMax = 1_800
const nodeBytesMin = nodeBytesMax / 4
const headBytes = 3
/** Score and length, before a member. */
const keyHeadBytes = 10
/** Node and entries, before a child's bound. */
const childHeadBytes = 16

export class CountedTree {
  private readonly rows: RowStore
  private readonly header: TreeRoot
  private readonly prefix: string
  private readonly damaged: (why: string) => Error
  private readonly nodes = new Map<number, Node>()

  /** `damaged` creates the error for rows that are not a tree. */
  constructor(rows: RowStore, header: TreeRoot, damaged = (why: string): Error => new BrokenInvariant(why)) {
    this.damaged = damaged
    this.rows = rows
    this.header = header
    this.prefix = prefixes.node + header.generation
  }

  /** The entry must not be in the tree. With `isHighest`, the caller promises that it sorts last, which saves the search. */
  insert(entry: Entry, isHighest = false): void {
    this.insertFromRoot(entry, isHighest ? 'highest' : null)
  }

  /** `lowest` is the bound before the run that the entry joins. */
  insertAt(rank: number, entry: Entry, lowest: Bound): void {
    this.insertFromRoot(entry, { rank, lowest })
  }

  private insertFromRoot(entry: Entry, target: Target): void {
    const { header } = this
    if (header.root === 0) header.root = this.create(Uint8Array.of(0, 0, 0))
    const left = header.root
    const right = this.insertUnder(left, entry, true, target)
    if (right === null) return
    const node = this.node(left)
    const root = this.create(Uint8Array.of(1, 0, 0))
    const first = childBytes({ node: left, entries: entriesOf(node), bound: boundOf(node) })
    splice(this.node(root), headBytes, 0, first, 1)
    splice(this.node(root), headBytes + first.length, 0, childBytes(right), 1)
    header.root = root
  }

  /** The entry must be in the tree. */
  remove(entry: Entry): void {
    this.removeUnder(this.header.root, entry)
    this.shrink()
  }

  /** The rank must be within the tree. */
  removeAt(rank: number): void {
    this.removeUnder(this.header.root, rank)
    this.shrink()
  }

  private shrink(): void {
    const { header } = this
    let root = this.node(header.root)
    while (!isLeaf(root) && countOf(root) === 1) {
      this.drop(header.root)
      header.root = readNumber(root.bytes, headBytes)
      root = this.node(header.root)
    }
    if (countOf(root) > 0) return
    this.drop(header.root)
    header.root = 0
  }

  /** Counts the entries before a bound. For an existing entry, this is its rank. */
  countBefore(bound: Bound): number {
    if (this.header.root === 0) return 0
    let before = 0
    let node = this.node(this.header.root)
    while (!isLeaf(node)) {
      // Descend into the last child that can have entries before the bound.
      const index = childFor(node, bound, false)
      const starts = startsOf(node)
      for (let i = 0; i < index; i++) before += readNumber(node.bytes, starts[i]! + 8)
      node = this.node(readNumber(node.bytes, starts[index]!))
    }
    return before + entryFor(node, bound)
  }

  /** Returns the entries with ranks in [from, to), lowest first. */
  slice(from: number, to: number): Entry[] {
    const found: Entry[] = []
    this.visit(from, to, (score, bytes, memberAt, end) =>
      found.push({ score, member: latin1Of(bytes, memberAt, end) }),
    )
    return found
  }

  /** Like `slice`, without an object per entry. */
  visit(from: number, to: number, found: EntryVisitor): void {
    if (this.header.root !== 0 && from < to) this.collect(this.node(this.header.root), from, to, found)
  }

  /** Writes the changed nodes. */
  flush(): void {
    for (const [number, node] of this.nodes) {
      if (!node.isChanged) continue
      this.rows.put(this.prefix + numberKey(number), node.bytes)
      node.isChanged = false
    }
  }

  private collect(node: Node, from: number, to: number, found: EntryVisitor): void {
    const count = countOf(node)
    let at = headBytes
    if (isLeaf(node)) {
      for (let i = 0; i < count && i < to; i++) {
        const end = keyEnd(node, at)
        if (end > node.bytes.length) throw this.damaged('a node of its index cannot be decoded')
        if (i >= from) found(decodeScore(node.bytes, at), node.bytes, at + keyHeadBytes, end)
        at = end
      }
      return
    }
    let before = 0
    for (let i = 0; i < count && before < to; i++) {
      const entries = readNumber(node.bytes, at + 8)
      if (before + entries > from)
        this.collect(this.node(readNumber(node.bytes, at)), from - before, to - before, found)
      before += entries
      at = keyEnd(node, at + childHeadBytes)
    }
  }

  /** Returns the new right sibling if the node was split. `isLast` is true for the rightmost node of its level. */
  private insertUnder(number: number, entry: Entry, isLast: boolean, target: Target): Child | null {
    const node = this.node(number)
    let isAppended: boolean
    if (isLeaf(node)) {
      const index = target === 'highest' ? countOf(node) : (target?.rank ?? entryFor(node, entry))
      isAppended = index === countOf(node)
      splice(node, isAppended ? node.bytes.length : startsOf(node)[index]!, 0, entryBytes(entry), 1)
    } else {
      let index = countOf(node) - 1
      let below = target
      if (target === null) index = childFor(node, entry, true)
      else if (target !== 'highest') {
        const found = childAt(node, target.rank, target.lowest)
        index = found.index
        below = { rank: found.rank, lowest: target.lowest }
      }
      const at = startsOf(node)[index]!
      isAppended = index === countOf(node) - 1
      const right = this.insertUnder(readNumber(node.bytes, at), entry, isLast && isAppended, below)
      addEntries(node, at, 1 - (right?.entries ?? 0))
      if (right === null) return null
      splice(node, keyEnd(node, at + childHeadBytes), 0, childBytes(right), 1)
    }
    return node.bytes.length <= nodeBytesMax ? null : this.split(node, isLast && isAppended)
  }

  /** Splits in the middle or, after an append to the tree, before the last item. */
  private split(node: Node, isAppended: boolean): Child {
    const { bytes } = node
    const count = countOf(node)
    const keyAt = isLeaf(node) ? 0 : childHeadBytes
    const half = (bytes.length + headBytes) / 2
    let retained = 0
    let splitAt = headBytes
    while (retained < count - 1) {
      const end = keyEnd(node, splitAt + keyAt)
      if (!isAppended && retained > 0 && end > half) break
      splitAt = end
      retained++
    }
    const rest = new Uint8Array(headBytes + bytes.length - splitAt)
    rest[0] = bytes[0]!
    rest.set(bytes.subarray(splitAt), headBytes)
    const number = this.create(rest)
    const right = this.node(number)
    writeUint16(rest, 1, count - retained)
    splice(node, splitAt, bytes.length - splitAt, nothing, retained - count)
    return { node: number, entries: entriesOf(right), bound: boundOf(right) }
  }

  private removeUnder(number: number, entry: Entry | number): void {
    const node = this.node(number)
    if (isLeaf(node)) {
      const isRank = typeof entry === 'number'
      const at = startsOf(node)[isRank ? entry : entryFor(node, entry)]
      if (at === undefined || (!isRank && compareAt(node, at, entry) !== 0))
        throw this.damaged('its index lacks an entry')
      splice(node, at, keyEnd(node, at) - at, nothing, -1)
      return
    }
    const found = typeof entry === 'number' ? childAt(node, entry, null) : null
    const index = found?.index ?? childFor(node, entry as Entry, true)
    const at = startsOf(node)[index]!
    const child = readNumber(node.bytes, at)
    this.removeUnder(child, found?.rank ?? entry)
    if (readNumber(node.bytes, at + 8) === 1) {
      this.drop(child)
      splice(node, at, keyEnd(node, at + childHeadBytes) - at, nothing, -1)
      return
    }
    addEntries(node, at, -1)
    if (this.node(child).bytes.length < nodeBytesMin)
      if (!this.merge(node, index - 1)) this.merge(node, index)
  }

  /** Merges the child at `index` with the next one, if both exist and fit in one node. */
  private merge(parent: Node, index: number): boolean {
    if (index < 0 || index + 1 >= countOf(parent)) return false
    const leftAt = startsOf(parent)[index]!
    const rightAt = keyEnd(parent, leftAt + childHeadBytes)
    const rightEnd = keyEnd(parent, rightAt + childHeadBytes)
    const left = this.node(readNumber(parent.bytes, leftAt))
    const rightNumber = readNumber(parent.bytes, rightAt)
    const right = this.node(rightNumber)
    let moved = right.bytes.subarray(headBytes)
    if (!isLeaf(right)) {
      // A first child's bound is not maintained. It matters after the merge, so take the parent's bound instead.
      const first = moved.subarray(0, childHeadBytes)
      const bound = parent.bytes.subarray(rightAt + childHeadBytes, rightEnd)
      const others = right.bytes.subarray(keyEnd(right, headBytes + childHeadBytes))
      moved = joined(first, bound, others)
    }
    if (left.bytes.length + moved.length > nodeBytesMax) return false
    splice(left, left.bytes.length, 0, moved, countOf(right))
    addEntries(parent, leftAt, readNumber(parent.bytes, rightAt + 8))
    splice(parent, rightAt, rightEnd - rightAt, nothing, -1)
    this.drop(rightNumber)
    return true
  }

  private create(bytes: Uint8Array): number {
    const number = this.header.nextNode++
    this.nodes.set(number, { bytes, isChanged: true, starts: null })
    return number
  }

  private drop(number: number): void {
    this.nodes.delete(number)
    this.rows.delete(this.prefix + numberKey(number))
  }

  private node(number: number): Node {
    let node = this.nodes.get(number)
    if (node === undefined) {
      const bytes = this.rows.get(this.prefix + numberKey(number))
      if (bytes === undefined) throw this.damaged('a node of its index is missing')
      if (!mayBeNode(bytes)) throw this.damaged('a node of its index cannot be decoded')
      node = { bytes, isChanged: false, starts: null }
      this.nodes.set(number, node)
    }
    return node
  }
}

const nothing = new Uint8Array(0)

const isLeaf = (node: Node) => node.bytes[0] === 0
const countOf = (node: Node) => readUint16(node.bytes, 1)
/** Returns the end offset of the key (score, length, member) at `at`. */
const keyEnd = (node: Node, at: number) => at + keyHeadBytes + readUint16(node.bytes, at + 8)

/** Checks only what takes constant time. */
function mayBeNode(bytes: Uint8Array): boolean {
  if (bytes.length < headBytes || bytes[0]! > 1) return false
  const count = readUint16(bytes, 1)
  return count > 0 && bytes.length >= headBytes + count * (keyHeadBytes + bytes[0]! * childHeadBytes)
}

/** Returns the entries of a leaf or the children of an inner node, or null if the bytes are not a node. */
export function nodeSizeOf(
  bytes: Uint8Array,
): { readonly entries: number; readonly children: number } | null {
  if (!mayBeNode(bytes)) return null
  const node = { bytes, isChanged: false, starts: null }
  const count = countOf(node)
  let at = headBytes
  for (let i = 0; i < count; i++) at = keyEnd(node, at + (isLeaf(node) ? 0 : childHeadBytes))
  if (at !== bytes.length) return null
  return isLeaf(node) ? { entries: count, children: 0 } : { entries: 0, children: count }
}

function compareAt(node: Node, at: number, bound: Bound): number {
  return compareWithBound(node.bytes, at, at + keyHeadBytes, keyEnd(node, at), bound)
}

/** Compares an encoded score and member with a bound. The result is negative if they sort first. */
export function compareWithBound(
  bytes: Uint8Array,
  scoreAt: number,
  memberAt: number,
  end: number,
  bound: Bound,
): number {
  const score = decodeScore(bytes, scoreAt)
  if (score !== bound.score) return score < bound.score ? -1 : 1
  const { member } = bound
  if (member === null) return -1
  const common = Math.min(end - memberAt, member.length)
  for (let i = 0; i < common; i++) {
    const difference = bytes[memberAt + i]! - member.charCodeAt(i)
    if (difference !== 0) return difference
  }
  return end - memberAt - member.length
}

/** The offset of each item, for a binary search. A command with many members visits the same inner nodes for each. */
function startsOf(node: Node): number[] {
  if (node.starts !== null) return node.starts
  const keyAt = isLeaf(node) ? 0 : childHeadBytes
  const starts = new Array<number>(countOf(node))
  for (let i = 0, at = headBytes; i < starts.length; i++, at = keyEnd(node, at + keyAt)) starts[i] = at
  node.starts = starts
  return starts
}

/** Returns the index of the first entry of a leaf at or after the bound, or the number of entries if there is none. */
function entryFor(leaf: Node, bound: Bound): number {
  const starts = startsOf(leaf)
  return firstWhere(0, starts.length, i => compareAt(leaf, starts[i]!, bound) >= 0)
}

/** Returns the index of the last child whose lower bound is less than the given one (or equal, with `mayEqual`), or else 0. */
function childFor(inner: Node, bound: Bound, mayEqual: boolean): number {
  const starts = startsOf(inner)
  return firstWhere(0, starts.length - 1, i => {
    const order = compareAt(inner, starts[i + 1]! + childHeadBytes, bound)
    return order > 0 || (order === 0 && !mayEqual)
  })
}

/**
 * Returns the child that has a rank, and the rank within it. A new entry of the run after `lowest` can fall between two
 * children. It goes to the right one only if that child's bound is below the run, so that all bounds stay valid.
 */
function childAt(inner: Node, rank: number, lowest: Bound | null): { index: number; rank: number } {
  const starts = startsOf(inner)
  for (let index = 0, left = rank; ; index++) {
    const entries = readNumber(inner.bytes, starts[index]! + 8)
    const next = starts[index + 1]
    if (left < entries || next === undefined) return { index, rank: left }
    if (left === entries && lowest !== null && compareAt(inner, next + childHeadBytes, lowest) >= 0)
      return { index, rank: left }
    left -= entries
  }
}

function boundOf(node: Node): Uint8Array {
  const at = headBytes + (isLeaf(node) ? 0 : childHeadBytes)
  return node.bytes.subarray(at, keyEnd(node, at))
}

function entriesOf(node: Node): number {
  const count = countOf(node)
  if (isLeaf(node)) return count
  let entries = 0
  for (let i = 0, at = headBytes; i < count; i++, at = keyEnd(node, at + childHeadBytes))
    entries += readNumber(node.bytes, at + 8)
  return entries
}

function entryBytes({ score, member }: Entry): Uint8Array {
  const bytes = new Uint8Array(keyHeadBytes + member.length)
  writeScore(bytes, 0, score)
  writeUint16(bytes, 8, member.length)
  writeLatin1(member, bytes, keyHeadBytes)
  return bytes
}

function childBytes({ node, entries, bound }: Child): Uint8Array {
  const bytes = new Uint8Array(childHeadBytes + bound.length)
  writeNumber(bytes, 0, node)
  writeNumber(bytes, 8, entries)
  bytes.set(bound, childHeadBytes)
  return bytes
}

function joined(...parts: readonly Uint8Array[]): Uint8Array {
  const bytes = new Uint8Array(parts.reduce((sum, { length }) => sum + length, 0))
  let at = 0
  for (const part of parts) {
    bytes.set(part, at)
    at += part.length
  }
  return bytes
}

/** Replaces `removedBytes` bytes at `at` with `inserted`, and adds `items` to the node's item count. */
function splice(node: Node, at: number, removedBytes: number, inserted: Uint8Array, items: number): void {
  const { bytes } = node
  const count = countOf(node) + items
  const end = at + removedBytes
  node.bytes = transientBytes(bytes.length - removedBytes + inserted.length)
  // Copying the whole node and moving its tail is cheaper than taking views of its parts.
  if (removedBytes === 0) {
    node.bytes.set(bytes)
    if (end < bytes.length) node.bytes.copyWithin(at + inserted.length, end, bytes.length)
  } else {
    node.bytes.set(bytes.subarray(0, at))
    node.bytes.set(bytes.subarray(end), at + inserted.length)
  }
  node.bytes.set(inserted, at)
  writeUint16(node.bytes, 1, count)
  node.isChanged = true
  node.starts = null
}

/** Adjusts the entry count of the child at `at`. */
function addEntries(inner: Node, at: number, by: number): void {
  if (!inner.isChanged) {
    // Copy, because rows are never modified in place.
    inner.bytes = transientCopy(inner.bytes, 0, inner.bytes.length)
    inner.isChanged = true
  }
  writeNumber(inner.bytes, at + 8, readNumber(inner.bytes, at + 8) + by)
}
