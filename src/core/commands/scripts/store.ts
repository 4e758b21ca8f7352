/**
 * The scripts that a shard stores. Each script has an owner shard, chosen by its SHA-1 as if that were a key. Other shards
 * get a copy when they first run it (node/scripts/scripts.ts).
 *
 * ```
 *  'v' 'b' sha(40)             the body
 *  'v' 'i' sha(40)             SHA-256(32) queue(1) position(8)
 *  'v' 'q' queue(1) position(8)  sha(40) body bytes(8)
 *  'v' 'u' queue(1)            scripts(8) bytes(8) next position(8)
 * ```
 *
 * Each queue is bounded and evicts its oldest script. Scripts from SCRIPT LOAD have a queue of their own, so an application
 * that generates a new script for each EVAL does not evict them.
 */

import { type Bytes, fromLatin1, latin1Of } from '../../../base/lib/bytes.ts'
import type { RowStore } from '../../keyspace/rows/row-store.ts'
import { endOf, numberKey, prefixes, readNumber } from '../../keyspace/rows/rows.ts'
import { scaleOf } from '../../keyspace/scale.ts'
import type { ScriptSource } from './source.ts'

/** They are enforced while entries are applied, so changing one needs a feature level. */
export const storeLimits = {
  bodyBytesMax: 1024 * 1024,
  scriptsMax: 1_000,
  bytesMax: 8 * 1024 * 1024,
} as const

export type Queue = 'loaded' | 'evaluated'

const shaChars = 40
const digestChars = 32
const bodyRow = (sha: string) => `${prefixes.script}b${sha}`
const infoRow = (sha: string) => `${prefixes.script}i${sha}`
const queueRows = `${prefixes.script}q`
const usageRow = (queue: string) => `${prefixes.script}u${queue}`

export function findScript(rows: RowStore, sha: string): ScriptSource | null {
  const info = rows.get(infoRow(sha))
  return info === undefined
    ? null
    : { sha, digest: latin1Of(info, 0, digestChars), body: () => rows.get(bodyRow(sha))! }
}

/** A script that is already stored keeps its place, unless it is now loaded for the first time. */
export function storeScript(rows: RowStore, { sha, digest, body }: ScriptSource, queueName: Queue): void {
  const queue = queueName[0]!
  const info = rows.get(infoRow(sha))
  if (info !== undefined) {
    const queueKey = latin1Of(info, digestChars, info.length)
    if (queueName === 'evaluated' || queueKey[0] === queue) return
    remove(rows, queueKey)
  }
  const bytes = body()
  const queueKey = queue + numberKey(usageOf(rows, queue).next)
  rows.put(bodyRow(sha), bytes)
  rows.put(infoRow(sha), fromLatin1(digest + queueKey))
  rows.put(queueRows + queueKey, fromLatin1(sha + numberKey(bytes.length)))
  count(rows, queue, 1, bytes.length)
  while (isOverfull(rows, queue)) {
    const [oldest] = rows.range(queueRows + queue, endOf(queueRows + queue))
    remove(rows, oldest![0].slice(queueRows.length))
  }
}

export function flushScripts(rows: RowStore): void {
  for (const [row] of [...rows.range(queueRows, endOf(queueRows))]) remove(rows, row.slice(queueRows.length))
}

function remove(rows: RowStore, queueKey: string): void {
  const queued = rows.get(queueRows + queueKey)!
  const sha = latin1Of(queued, 0, shaChars)
  count(rows, queueKey[0]!, -1, -readNumber(queued, shaChars))
  for (const row of [queueRows + queueKey, infoRow(sha), bodyRow(sha)]) rows.delete(row)
}

interface Usage {
  readonly scripts: number
  readonly bytes: number
  readonly next: number
}

function usageOf(rows: RowStore, queue: string): Usage {
  const row: Bytes = rows.get(usageRow(queue)) ?? new Uint8Array(24)
  return { scripts: readNumber(row, 0), bytes: readNumber(row, 8), next: readNumber(row, 16) }
}

function count(rows: RowStore, queue: string, scripts: number, bytes: number): void {
  const usage = usageOf(rows, queue)
  const numbers = [usage.scripts + scripts, usage.bytes + bytes, usage.next + Math.max(0, scripts)]
  rows.put(usageRow(queue), fromLatin1(numbers.map(numberKey).join('')))
}

/** How full a queue is, as a share of its unscaled limits. */
function shareOf(rows: RowStore, queue: string): number {
  const { scripts, bytes } = usageOf(rows, queue)
  return Math.max(scripts / storeLimits.scriptsMax, bytes / storeLimits.bytesMax)
}

export const scriptsUsage = (rows: RowStore) => Math.max(shareOf(rows, 'l'), shareOf(rows, 'e'))

function isOverfull(rows: RowStore, queue: string): boolean {
  const share = shareOf(rows, queue)
  return share > 1 && share > scaleOf(rows)
}
