/**
 * What the clients of the pausing test do, and what they may see. Each client writes only its own *spaces*, each of which lies in one
 * shard. Its calls therefore have one correct result, that of running them one after the other. A read of another client's space must
 * show that space after some prefix of its writes.
 */
import type { Random } from '../../../src/base/lib/prng.ts'

export type Write =
  | { readonly kind: 'put'; readonly space: string; readonly name: string; readonly value: string }
  | { readonly kind: 'putMany'; readonly space: string; readonly names: readonly string[] }
  | { readonly kind: 'move'; readonly space: string; readonly from: string; readonly to: string }
  | {
      readonly kind: 'append'
      readonly space: string
      readonly name: string
      readonly items: readonly string[]
    }

export type Read =
  | { readonly kind: 'get' | 'range'; readonly space: string; readonly name: string }
  | { readonly kind: 'names'; readonly space: string }

export type Call = Write | Read

const isRead = (call: Call): call is Read => ['get', 'range', 'names'].includes(call.kind)

/** The keys of one space, without their common hash tag. */
export class Space {
  readonly strings = new Map<string, string>()
  readonly lists = new Map<string, string[]>()

  /** Returns the reply as a list of words. */
  run(call: Call): readonly string[] {
    const { strings, lists } = this
    switch (call.kind) {
      case 'put':
        strings.set(call.name, call.value)
        return []
      case 'putMany':
        for (const name of call.names) strings.set(name, '1')
        return []
      case 'move':
        strings.set(call.to, strings.get(call.from)!)
        strings.delete(call.from)
        return []
      case 'append':
        lists.set(call.name, [...(lists.get(call.name) ?? []), ...call.items])
        return [String(lists.get(call.name)!.length)]
      case 'get':
        return strings.has(call.name) ? [strings.get(call.name)!] : []
      case 'range':
        return lists.get(call.name) ?? []
      case 'names':
        return [...strings.keys(), ...lists.keys()].map(name => keyOf(call.space, name)).sort()
    }
  }
}

export const keyOf = (space: string, name: string) => `{${space}}${name}`

export function wordsOf(call: Call): string[] {
  const key = (name: string) => keyOf(call.space, name)
  switch (call.kind) {
    case 'put':
      return ['SET', key(call.name), call.value]
    case 'putMany':
      return ['MSET', ...call.names.flatMap(name => [key(name), '1'])]
    case 'move':
      return ['RENAME', key(call.from), key(call.to)]
    case 'append':
      return ['RPUSH', key(call.name), ...call.items]
    case 'get':
      return ['GET', key(call.name)]
    case 'range':
      return ['LRANGE', key(call.name), '0', '-1']
    case 'names':
      return ['KEYS', key('*')]
  }
}

/** What a protocol can express. */
export interface Abilities {
  readonly kinds: readonly Call['kind'][]
  /** Otherwise the calls that are in flight together may run in any order. */
  readonly isOrdered: boolean
}

/** The last burst must have reached the node when its client closes, so it fits into the smallest window of a socket. */
const lastBurstBytes = 24 * 1024
/** What a protocol may add to a call. */
const callBytes = 120

/** The calls of one client. It sends a burst at once, and the next when it has all replies. */
export class Script {
  readonly bursts: Call[][] = []
  readonly spaces = new Map<string, Space>()
  /** The correct replies of the calls on its own spaces. */
  readonly replies = new Map<Call, readonly string[]>()
  private readonly random: Random
  private count = 0

  constructor(
    random: Random,
    own: readonly string[],
    others: readonly string[],
    { kinds, isOrdered }: Abilities,
  ) {
    this.random = random
    for (const space of own) this.spaces.set(space, new Space())
    for (let left = 3 + random.below(2); left > 0; left--) {
      const isLast = left === 1
      const burst: Call[] = []
      const calls = isLast ? 40 : 4 + random.below(20)
      for (let bytes = 0, tries = 0; tries < calls; tries++) {
        const kind = this.oneOf(kinds)
        const isForeign = (kind === 'names' || kind === 'range') && others.length > 0 && random.below(4) > 0
        const call = this.callOf(kind, this.oneOf(isForeign ? others : own), isLast)
        if (call === null || (!isOrdered && burst.some(earlier => conflict(earlier, call)))) continue
        bytes += callBytes + 1.5 * wordsOf(call).join('    ').length
        if (isLast && bytes > lastBurstBytes) break
        burst.push(call)
        if (!isForeign) this.replies.set(call, this.spaces.get(call.space)!.run(call))
      }
      this.bursts.push(burst)
    }
  }

  /** Whether some prefix of this client's writes explains the reply of another client's read. */
  explains(read: Call, reply: readonly string[]): boolean {
    const space = new Space()
    const matches = () => {
      const expected = space.run(read)
      return expected.length === reply.length && expected.every((word, i) => word === reply[i])
    }
    for (const call of this.bursts.flat()) {
      if (call.space !== read.space || isRead(call)) continue
      if (matches()) return true
      space.run(call)
    }
    return matches()
  }

  private callOf(kind: Call['kind'], space: string, isSmall: boolean): Call | null {
    const { random } = this
    const fresh = () => `${'kmx'[random.below(3)]}${++this.count}`
    const size = (sizes: readonly number[]) => (isSmall || random.below(4) > 0 ? 1 : this.oneOf(sizes))
    switch (kind) {
      case 'put': {
        const value = `${++this.count}`.padEnd(size([100, 20_000, 100_000]), 'v')
        return { kind, space, name: random.below(2) === 0 ? `s${random.below(3)}` : fresh(), value }
      }
      case 'putMany':
        return { kind, space, names: Array.from({ length: isSmall ? 2 : this.oneOf([2, 100]) }, fresh) }
      case 'move': {
        const names = [...this.spaces.get(space)!.strings.keys()]
        return names.length === 0 ? null : { kind, space, from: this.oneOf(names), to: fresh() }
      }
      case 'append': {
        const items = Array.from({ length: size([20, 600, 3_000]) }, () => `item${++this.count}`)
        return { kind, space, name: 'list', items }
      }
      case 'get':
        return { kind, space, name: `s${random.below(3)}` }
      case 'range':
        return { kind, space, name: 'list' }
      case 'names':
        return { kind, space }
    }
  }

  private oneOf<Item>(items: readonly Item[]): Item {
    return items[this.random.below(items.length)]!
  }
}

/** Whether the order of two calls can matter. */
function conflict(a: Call, b: Call): boolean {
  if (a.space !== b.space || (isRead(a) && isRead(b))) return false
  return !('name' in a && 'name' in b) || a.name === b.name
}
