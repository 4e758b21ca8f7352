/** The commands that turn one version of a collection into another. Texts are Latin-1. */
import { type Bytes, fromLatin1 } from '../../../base/lib/bytes.ts'

/** A command without its key. Adjacent edits that differ only in `items` are sent as one command. */
export type Edit = readonly [command: string, fixed: readonly Bytes[], items: readonly Bytes[]]

/** Setting one element in place costs as much as pushing this many. */
const setCost = 8
/** The number of elements by which the shift of a list is guessed. */
const probes = 8

const edit = (command: string, fixed: readonly (string | number)[], ...items: string[]): Edit => [
  command,
  fixed.map(word => fromLatin1(String(word))),
  items.map(item => fromLatin1(item)),
]

/** `names` are those of items.ts, in the order in which they were read. */
export function removalsOf(type: string, names: readonly string[]): Edit[] {
  if (type !== 'stream')
    return names.map(name => edit(type === 'hash' ? 'HDEL' : type === 'set' ? 'SREM' : 'ZREM', [], name))
  // In reverse, the members of a group precede the group.
  return names.toReversed().map(name => {
    const [kind, first, second] = JSON.parse(name) as [string, string, string]
    if (kind === 'entry') return edit('XDEL', [], first)
    if (kind === 'pending') return edit('XACK', [first], second)
    return edit('XGROUP', kind === 'group' ? ['DESTROY', first] : ['DELCONSUMER', first, second])
  })
}

/**
 * Keeps the range of `before` that saves the most writes, and pushes the rest at both ends. Any shift and any range give the
 * right list, so the guess affects only the cost. Returns null if nothing is worth keeping.
 */
export function listEdits(before: readonly string[], after: readonly string[]): Edit[] | null {
  const shifts = new Set([0, after.length - before.length])
  for (let probe = 0; probe <= probes; probe++) {
    const at = Math.floor(((before.length - 1) * probe) / probes)
    const found = after.indexOf(before[at]!)
    if (found >= 0) shifts.add(found - at)
  }
  let best = { saved: 0, shift: 0, from: 0, to: 0 }
  for (const shift of shifts) {
    const end = Math.min(before.length, after.length - shift)
    // Kadane's algorithm for the range with the largest sum.
    for (let from = Math.max(0, -shift), at = from, saved = 0; at < end; at++) {
      saved += before[at] === after[at + shift] ? 1 : -setCost
      if (saved > best.saved) best = { saved, shift, from, to: at + 1 }
      if (saved > 0) continue
      saved = 0
      from = at + 1
    }
  }
  const { saved, shift, from, to } = best
  if (saved === 0) return null
  const edits = to - from < before.length ? [edit('LTRIM', [from, to - 1])] : []
  for (let at = from; at < to; at++)
    if (before[at] !== after[at + shift]) edits.push(edit('LSET', [at - from, after[at + shift]!]))
  for (let at = from + shift - 1; at >= 0; at--) edits.push(edit('LPUSH', [], after[at]!))
  for (let at = to + shift; at < after.length; at++) edits.push(edit('RPUSH', [], after[at]!))
  return edits
}
