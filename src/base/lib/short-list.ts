/** Operations on lists of a few items. V8 inlines these loops, whereas `indexOf` and `includes` cost a call of their own. */

export function indexIn<Item>(list: readonly Item[], item: Item): number {
  for (let i = 0; i < list.length; i++) if (list[i] === item) return i
  return -1
}

/** An empty list of objects with space for four. The first `push` to `[]` calls into V8, and reserves space for 17. */
export function shortList<Item extends object>(): Item[] {
  // biome-ignore lint/style/useArrayLiterals: a literal has no spare capacity
  return new Array<Item>()
}

/** Like `push`, for a list of objects that often gets only one. The first `push` would reserve space for 17. */
export function appended<Item extends object>(list: Item[], item: Item): Item[] {
  if (list.length === 0) return [item]
  list.push(item)
  return list
}
