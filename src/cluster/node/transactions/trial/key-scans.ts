/**
 * KEYS and SCAN in one pass of a trial. The candidates are the listed names (listings.ts) and the keys that the pass has written.
 * Ordinary commands then check them, so every key in a reply exists at that point of the transaction.
 */

import type { Sharding } from '../../../../base/api/slot.ts'
import { firstWhere } from '../../../../base/lib/bisect.ts'
import { type Bytes, fromLatin1, toLatin1, toUpperName } from '../../../../base/lib/bytes.ts'
import { partsOf } from '../../../../base/lib/lists.ts'
import type { Reply } from '../../../../core/commands/command.ts'
import { readKeyCursor, scanEnd } from '../../../../core/commands/shared/cursor.ts'
import { Glob } from '../../../../core/commands/shared/glob.ts'
import { parseScanOptions } from '../../../../core/commands/shared/paging.ts'
import { count as countReply } from '../../../../core/commands/shared/replies.ts'
import { shardsOfCursor } from '../../../../core/commands/shared/scan-doubling.ts'
import type { Request } from '../../../../core/commands/transactions/spanning.ts'
import { Component } from '../../part.ts'
import { trialLimits } from './limits.ts'
import { type NamePage, positionOf } from './listings.ts'
import type { Cost } from './ports.ts'

export interface KeyScan {
  readonly pattern: string
  readonly type: string | null
  readonly count: number
  readonly isWhole: boolean
  readonly shard: number
  readonly after: string
}

export interface ScannedPass {
  readonly sharding: Sharding
  /** Returns undefined if the page has yet to be fetched. The pass then does not count. */
  pageAt(scan: KeyScan, shard: number, after: string): NamePage | undefined
  writtenKeysOf(shard: number): ReadonlySet<string>
  request(request: Request, guess: Reply): Reply
}

/** `args` have passed the command's check. Throws INVALID_ARGUMENT. */
export function keyScanOf(name: string, args: readonly Bytes[], sharding: Sharding): KeyScan {
  if (name === 'KEYS') {
    const count = Number.POSITIVE_INFINITY
    return { pattern: toLatin1(args[0]!), type: null, count, isWhole: true, shard: 0, after: '' }
  }
  const cursor = readKeyCursor(args[0]!)
  // If the cursor's shard has split, the scan may repeat keys, because only the first descendant continues at `after`.
  const shard = shardsOfCursor(cursor, sharding)[0]!
  const { after } = cursor
  const { count, type } = parseScanOptions(args, 1, ['MATCH', 'COUNT', 'TYPE'])
  const at = args.findLastIndex((arg, i) => i % 2 === 1 && toUpperName(arg) === 'MATCH')
  const pattern = at === -1 ? '*' : toLatin1(args[at + 1]!)
  return { pattern, type, count, isWhole: false, shard, after: after === null ? '' : toLatin1(after) }
}

export class KeyScans extends Component<ScannedPass> {
  /** By shard and pattern, the matching keys that were written before a scan entered the shard. The scan may omit later ones. */
  private readonly written = new Map<string, readonly string[]>()

  run(scan: KeyScan, cost: Cost): Reply {
    const { sharding, pageAt } = this.options
    const items: { key: Bytes }[] = []
    let { shard, after, count: left } = scan
    while (shard < sharding.shardCount && left > 0) {
      const page = pageAt(scan, shard, after)
      if (page === undefined)
        return scan.isWhole ? { kind: 'list', items } : { kind: 'list', items, cursor: scanEnd }
      const lists = [page.names, this.writtenIn(shard, scan.pattern, after === '', cost)]
      const merged = new Set(lists.flatMap(list => between(list, after, page.last, left + 1)))
      const names = [...merged].sort().slice(0, left)
      for (const key of this.existing(names, scan.type)) items.push({ key })
      cost.rows.scan(0)
      left -= names.length
      const last = merged.size > names.length ? names.at(-1)! : page.last
      after = last ?? ''
      if (last === null) shard++
      // One SCAN must not search the whole database for a rare pattern.
      else if (!scan.isWhole) break
    }
    if (scan.isWhole) return { kind: 'list', items }
    const cursor = shard === sharding.shardCount ? scanEnd : positionOf(shard, after, sharding.shardEpoch)
    return { kind: 'list', items, cursor }
  }

  private writtenIn(shard: number, pattern: string, isStart: boolean, cost: Cost): readonly string[] {
    const id = `${shard} ${pattern}`
    if (isStart || !this.written.has(id)) {
      const glob = new Glob(pattern)
      const all = [...this.options.writtenKeysOf(shard)]
      this.written.set(id, all.filter(name => glob.matches(name)).sort())
      cost.rows.scan(all.length + glob.steps)
    }
    return this.written.get(id)!
  }

  private *existing(names: readonly string[], type: string | null): Iterable<Bytes> {
    const { request } = this.options
    const guess = { kind: 'value', value: fromLatin1(type ?? 'string') } as const
    for (const keys of partsOf(names.map(fromLatin1), trialLimits.checkedKeysMax)) {
      const reply = request({ command: 'EXISTS', args: keys }, countReply(keys.length))
      const found = reply.kind === 'count' ? Number(reply.count) : null
      if (found === keys.length && type === null) yield* keys
      else if (found !== 0)
        yield* keys.filter(key => {
          const reply = request({ command: 'TYPE', args: [key] }, guess)
          const actual = reply.kind === 'value' ? toLatin1(reply.value) : 'damaged'
          return actual !== 'none' && (type === null || actual === type)
        })
    }
  }
}

/** Returns the first of the sorted names in (after, last]. */
function between(names: readonly string[], after: string, last: string | null, countMax: number): string[] {
  const from = firstWhere(0, names.length, at => names[at]! > after)
  const to = last === null ? names.length : firstWhere(from, names.length, at => names[at]! > last)
  return names.slice(from, Math.min(to, from + countMax))
}
