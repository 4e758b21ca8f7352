/**
 * The names that KEYS and SCAN find in a transaction. Locks cover keys and not ranges, so nothing keeps a listing complete until the
 * commit. Its pages are linearizable reads, so they have every key that has existed since the transaction started. That remains true in
 * later attempts, so all attempts share the pages.
 */

import { RoundhouseError } from '../../../../base/errors.ts'
import { assert } from '../../../../base/lib/assert.ts'
import { type Bytes, fromLatin1, toLatin1 } from '../../../../base/lib/bytes.ts'
import { scan } from '../../../../core/commands/server/scan.ts'
import { readKeyCursor, writeKeyCursor } from '../../../../core/commands/shared/cursor.ts'
import { Component } from '../../part.ts'
import type { StepScope, Steps } from '../steps.ts'
import { trialLimits } from './limits.ts'

/** The matching names in (after, last]. The empty name is the start of the shard, and null is its end. */
export interface NamePage {
  readonly after: string
  readonly last: string | null
  readonly names: readonly string[]
}

const listedBytesMax = 64 * 1024 * 1024
const nameOverheadBytes = 64
/** Each fetch of a listing reads this many times as many pages as the one before. */
const readAheadFactor = 16
const shardsAtOnce = 16

interface ListingsOptions {
  readonly steps: Steps
  readonly scope: StepScope
  readonly onPage: () => void
}

export class Listings extends Component<ListingsOptions> {
  /** By shard and pattern. */
  private readonly pages = new Map<string, NamePage[]>()
  private readonly readAhead = new Map<string, number>()
  private bytes = 0

  pageAt(pattern: string, shard: number, after: string): NamePage | undefined {
    return this.pages
      .get(`${shard} ${pattern}`)
      ?.find(page => page.after <= after && (page.last === null || after < page.last))
  }

  /** Fetches the page at this position, and some behind it. A script may want one page of millions of keys, or all. */
  async fetch(pattern: string, first: number, after: string, isWhole: boolean): Promise<void> {
    if (this.bytes > listedBytesMax) throw new RoundhouseError('SCRIPT_LIMIT', { limit: 'memory' })
    const { shardCount } = this.options.steps.options.sharding()
    let left = this.readAhead.get(pattern) ?? (isWhole ? readAheadFactor * shardCount : 1)
    this.readAhead.set(pattern, readAheadFactor * left)
    let next = first
    const readShards = async () => {
      while (next < shardCount) {
        const shard = next++
        for (let at: string | null = shard === first ? after : ''; at !== null; ) {
          const known = this.pageAt(pattern, shard, at)
          if (known === undefined && (left-- <= 0 || this.bytes > listedBytesMax)) return
          at = (known ?? (await this.read(pattern, shard, at))).last
        }
      }
    }
    await Promise.all(Array.from({ length: shardsAtOnce }, readShards))
  }

  private async read(pattern: string, shard: number, after: string): Promise<NamePage> {
    const { steps, scope, onPage } = this.options
    const options = ['MATCH', pattern, 'COUNT', String(trialLimits.pageKeys)].map(fromLatin1)
    const { reply } = await steps.send(shard, scan, [positionOf(shard, after), ...options], scope)
    assert(reply.kind === 'list' && reply.cursor !== undefined, 'a page has a cursor')
    const last = readKeyCursor(reply.cursor).after
    const page = { after, last: last && toLatin1(last), names: reply.items.map(({ key }) => toLatin1(key!)) }
    const id = `${shard} ${pattern}`
    this.pages.set(id, [...(this.pages.get(id) ?? []), page])
    onPage()
    for (const { length } of [id, after, ...page.names]) this.bytes += length + nameOverheadBytes
    return page
  }
}

export function positionOf(shard: number, after: string, shardEpoch = 0): Bytes {
  return writeKeyCursor({ shard, shardEpoch, after: after === '' ? null : fromLatin1(after) })
}
