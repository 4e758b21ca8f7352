import { emptyBytes, fromUtf8, toUtf8 } from '../../src/base/lib/bytes.ts'
import { pack } from '../../src/base/lib/packed.ts'
import { decodeStored, encodeRecord } from '../../src/core/keyspace/streams/record.ts'
import type { Client, Outcome } from './client.ts'
import { compressed, paddingHeaders, storesBatches } from './compression.ts'
import type { SimCluster } from './sim-cluster.ts'

const partitionArgs = ['compacted/0', '1', '99'] as const
const keys = ['a', 'b', 'c'] as const
const recordsMax = 4
const readBytesMax = 400

export class CompactedStream {
  private readonly cluster: SimCluster
  private readonly violated: (text: string) => void
  private readonly started = new Set<string>()
  /** The `<key>=<token>` that was acknowledged or read at each offset. */
  private readonly content = new Map<number, string>()
  private readonly acknowledged = new Set<number>()
  private tokens = 0
  /** The revisions of the settings that were last started and acknowledged. */
  private readonly revisions = { started: 0, acknowledged: 0 }

  constructor(cluster: SimCluster, violated: (text: string) => void) {
    this.cluster = cluster
    this.violated = violated
  }

  /** Performs one random client action. */
  async act(client: Client): Promise<void> {
    const draw = client.random.next()
    if (draw < 0.5) await this.append(client)
    else if (draw < 0.8) await this.compact(client)
    else await this.readAll(client)
  }

  private async append(client: Client): Promise<void> {
    const texts = Array.from({ length: 1 + client.random.below(recordsMax) }, () => {
      const key = keys[client.random.below(keys.length)]!
      return `${key}=${client.name}-${++this.tokens}`
    })
    for (const text of texts) this.started.add(text)
    const isCompressed = this.tokens % 3 === 0 && storesBatches(this.cluster)
    const headers = isCompressed ? paddingHeaders : []
    const records = texts.map(text =>
      encodeRecord({ value: fromUtf8(text), key: fromUtf8(text[0]!), headers, type: 0 }),
    )
    const outcome = isCompressed
      ? await client.write('STREAM.COMPRESSED', [...partitionArgs, compressed(pack(records)).bytes])
      : await client.write('STREAM.APPEND', [...partitionArgs, ...records])
    if (outcome.kind !== 'done') return this.rejection(outcome, 'an append to a compacted partition')
    if (outcome.reply.kind !== 'count') return
    const first = Number(outcome.reply.count)
    for (const [i, text] of texts.entries()) {
      this.seen(first + i, text)
      this.acknowledged.add(first + i)
    }
  }

  private seen(offset: number, text: string): void {
    if (!this.started.has(text)) this.violated(`compacted: ${text} at ${offset}, which nobody produced`)
    const known = this.content.get(offset) ?? text
    if (known !== text) this.violated(`compacted: ${known} and ${text} are both at ${offset}`)
    this.content.set(offset, text)
  }

  /** Compacts as a leader does, and as a deposed leader still might. */
  private async compact(client: Client): Promise<void> {
    const kind = client.random.next() < 0.5 ? 'stale' : 'linearizable'
    const revision = this.revisions.started
    const beforeMs = String(Number.MAX_SAFE_INTEGER)
    const args = [...partitionArgs, beforeMs, '0']
    const requested = await client.read('STREAM.COMPACTABLE', args, kind)
    if (requested.kind !== 'done') return this.rejection(requested, 'a look at what to compact')
    if (requested.reply.kind !== 'list') return
    const [from, to] = toUtf8(requested.reply.cursor ?? emptyBytes).split(' ')
    if (from === to) return
    const retained = requested.reply.items.flatMap(({ key, value }) => [key!, value!])
    const step = [from!, to!, '0', ...retained]
    const isChecked = this.tokens % 2 === 0
    // The node is slow, and the settings change before it proposes its step.
    if (isChecked && this.tokens % 4 === 0) await this.changeSettings(client)
    const { acknowledged } = this.revisions
    const outcome = isChecked
      ? await client.write('STREAM.COMPACT.CHECKED', [...partitionArgs, String(revision), beforeMs, ...step])
      : await client.write('STREAM.COMPACT', [...partitionArgs, ...step])
    const isOutdated = outcome.kind === 'rejected' && outcome.error?.code === 'STREAM_CHANGED'
    if (isOutdated && revision < this.revisions.started) return
    if (outcome.kind !== 'done') return this.rejection(outcome, 'a compaction')
    if (isChecked && revision < acknowledged)
      this.violated(
        `compacted: a step of revision ${revision} was applied after ${acknowledged} was acknowledged`,
      )
    this.cluster.coverage.see('streamCompacted')
  }

  private async changeSettings(client: Client): Promise<void> {
    const revision = ++this.revisions.started
    const outcome = await client.write('STREAM.REVISE', [...partitionArgs, String(revision)])
    if (outcome.kind !== 'done') return this.rejection(outcome, 'a change of settings')
    this.revisions.acknowledged = Math.max(this.revisions.acknowledged, revision)
  }

  private async readAll(client: Client): Promise<boolean> {
    const expected = [...this.acknowledged]
    const found = new Map<number, string>()
    for (let next = 0; ; ) {
      const outcome = await client.read('STREAM.READ', [...partitionArgs, String(next), String(readBytesMax)])
      if (outcome.kind !== 'done') {
        this.rejection(outcome, 'a read of a compacted partition')
        return false
      }
      if (outcome.reply.kind !== 'list' || outcome.reply.items.length === 0) break
      for (const [i, { key, value }] of outcome.reply.items.entries()) {
        const offset = key === undefined ? next + i : Number(toUtf8(key))
        if (offset < next + i) this.violated(`compacted: ${offset} comes after ${next + i - 1}`)
        const text = toUtf8(decodeStored(value!).value)
        this.seen(offset, text)
        found.set(offset, text)
      }
      next = Math.max(...found.keys()) + 1
    }
    const last = new Map([...found].map(([offset, text]) => [text[0], offset]))
    for (const offset of expected) {
      const text = this.content.get(offset)!
      if (!found.has(offset) && (last.get(text[0]) ?? -1) < offset)
        this.violated(`compacted: ${text} at ${offset} is gone, and nothing came after it`)
    }
    return true
  }

  private rejection(outcome: Outcome, description: string): void {
    if (outcome.kind !== 'rejected' || outcome.error === null) return
    const { code, message } = outcome.error
    if (!code.startsWith('SESSION_') && code !== 'UNKNOWN_COMMAND' && code !== 'LEVEL_TOO_LOW')
      this.violated(`${description}: ${message}`)
  }

  /** After healing, checks through this client's node that every acknowledged record is present or superseded. */
  async finish(client: Client): Promise<void> {
    if (!(await this.readAll(client)))
      this.violated(`a compacted partition can't be read at the end: ${client.lastFailure}`)
  }
}
