import sortedBtree from 'sorted-btree'

const BTree = sortedBtree.default
type Tree = InstanceType<typeof BTree<string, undefined>>

/** Up to this many keys, searching all of them is faster than building a tree. */
const searchedMax = 64

/**
 * Finds the keys of a range in a list of distinct keys that grows and shrinks at its end. The keys are sorted only when a
 * range is requested, so writes without range reads pay nothing.
 */
export class KeyOrder {
  /** Has the first `tree.size` keys of the list. */
  private tree: Tree | null = null

  /** Returns those of the first `count` keys that are in [from, to), in order, or null if none is. Later changes do not affect it. */
  between(keys: readonly string[], count: number, from: string, to: string): Iterable<string> | null {
    if (count <= searchedMax) {
      const found: string[] = []
      for (let at = 0; at < count; at++) if (keys[at]! >= from && keys[at]! < to) found.push(keys[at]!)
      return found.length === 0 ? null : found.sort()
    }
    this.tree ??= new BTree<string, undefined>(undefined, (a, b) => (a < b ? -1 : a > b ? 1 : 0))
    const { tree } = this
    for (let at = tree.size; at < count; at++) tree.set(keys[at]!, undefined)
    // A clone shares the nodes until they change.
    return (tree.getPairOrNextHigher(from)?.[0] ?? to) < to ? keysOf(tree.clone(), from, to) : null
  }

  /** Must be called before the list is shortened to `count` keys. */
  truncate(keys: readonly string[], count: number): void {
    if (count <= searchedMax) this.tree = null
    const { tree } = this
    while (tree !== null && tree.size > count) tree.delete(keys[tree.size - 1]!)
  }
}

export function* keysOf(tree: Pick<Tree, 'keys'>, from: string, to: string): Generator<string> {
  for (const key of tree.keys(from)) {
    if (key >= to) return
    yield key
  }
}
