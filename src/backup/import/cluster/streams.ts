/**
 * Keeps the streams of the destination equal to those of the source. Each wave mirrors the partitions that have grown.
 *
 * A copy has no retention or compaction until `finish`. It would otherwise delete records under settings that the source may
 * have changed meanwhile, and no later wave could put them back. It follows the start of the source's partitions instead.
 */
import { isDeepStrictEqual } from 'node:util'
import { hasCode, RoundhouseError } from '../../../base/errors.ts'
import { type Stream, type StreamPartition, StreamsClient } from '../../../base/gen/roundhouse/v1/streams.ts'
import { inParallel } from '../../../base/lib/in-parallel.ts'
import type { PartitionMirror } from '../streams/partition-mirror.ts'
import { consume, isWritten } from '../streams/reads.ts'
import { partitionsAtOnce, StreamMirror } from '../streams/stream-mirror.ts'
import { type Context, namesIn } from './context.ts'
import { GroupsCopy } from './groups.ts'
import { callsMax, catalogOf, groupsOf } from './reads.ts'

/** Each truncation is an event of the destination, so those of retention are followed only this often. */
const retentionMs = 60_000

/** A stream's name in the ledger. With the ID, a restart notices that the source has recreated the stream. */
export const streamEntry = ({ id, name }: { readonly id: bigint | number; readonly name: string }) =>
  `${id} ${name}`

export const deletionSettings = ({
  retentionMs = 0n,
  retentionBytes = 0n,
  compactAfterMs = 0n,
}: Partial<Stream>) => ({
  retentionMs,
  retentionBytes,
  compactAfterMs,
})

const nameIn = (entry: string) => entry.slice(entry.indexOf(' ') + 1)

const hasRetention = (stream: Stream) => (stream.retentionMs ?? stream.retentionBytes) !== undefined

export class StreamsCopy {
  private readonly context: Context
  private readonly overwrites: boolean
  private readonly groups: GroupsCopy
  /** By entry. It has every stream in the ledger, with null until its mirror is open. */
  private readonly mirrors = new Map<string, StreamMirror | null>()
  /** The starts that the destination has denied, and that are left to its retention. */
  private readonly retained = new WeakMap<PartitionMirror, number>()
  private truncatedMs = Number.NEGATIVE_INFINITY

  private constructor(context: Context, overwrites: boolean) {
    this.context = context
    this.overwrites = overwrites
    this.groups = new GroupsCopy(context)
  }

  static async open(context: Context, overwrites: boolean): Promise<StreamsCopy> {
    const copy = new StreamsCopy(context, overwrites)
    for (const entry of await namesIn(context.ledger, 'streams')) copy.mirrors.set(String(entry), null)
    return copy
  }

  /** Copies everything that the source had when it was called, and returns the streams that have not failed. */
  async sync(): Promise<readonly Stream[]> {
    const { source, isCopied, failures } = this.context
    const streams = (await catalogOf(source)).streams.filter(({ name }) => isCopied(name))
    const entries = new Set(streams.map(streamEntry))
    for (const entry of this.mirrors.keys())
      if (!entries.has(entry)) await failures.attempt(`stream ${nameIn(entry)}`, () => this.delete(entry))
    // Offsets are read before the ends of the partitions, so that no offset is ahead of the copied records.
    const groups = await groupsOf(source, streams)
    const followsRetention = performance.now() - this.truncatedMs >= retentionMs
    if (followsRetention) this.truncatedMs = performance.now()
    const plans = await inParallel(streams, callsMax.wide, async stream =>
      ((await this.attempt(stream, () => this.plan(stream))) ?? []).map(each => ({ ...each, stream })),
    )
    await inParallel(plans.flat(), partitionsAtOnce, async ({ stream, part, ranges }) => {
      const range = ranges.source!
      if (!(await this.attempt(stream, () => part.run(ranges).then(() => true)))) return
      // A consumer's offset can be at the end of an empty partition, so that end must not wait.
      if (followsRetention || !hasRetention(stream) || range.startOffset === range.endOffset)
        await this.attempt(stream, () => this.followStart(stream, part, range), 'the truncation of stream')
    })
    this.context.signal.throwIfAborted()
    const copied = streams.filter(({ name }) => !failures.current.has(`stream ${name}`))
    const mirrors = copied.flatMap(stream => this.mirrors.get(streamEntry(stream)) ?? [])
    await this.groups.write(groups, mirrors)
    return copied
  }

  async finish(): Promise<void> {
    this.truncatedMs = Number.NEGATIVE_INFINITY
    // A group whose offsets have not moved for days may have expired in the destination, where it has no members.
    this.groups.forget()
    await inParallel(await this.sync(), callsMax.wide, async stream => {
      const mirror = this.mirrors.get(streamEntry(stream))
      if (mirror == null) return
      await this.attempt(stream, async () => {
        // Committed records may be among them, whose transactions are already copied in other partitions and in groups.
        for (const { name: partition, heldBack: why } of mirror.parts)
          if (why !== null)
            throw new RoundhouseError('MIRROR', {
              partition,
              why: `${why}; once it has ended, repeat the import with --overwrite`,
            })
        await setDeletion(mirror, stream)
      })
    })
  }

  /** Copies the settings, and returns the partitions. */
  private async plan(stream: Stream) {
    const mirror = this.mirrors.get(streamEntry(stream)) ?? (await this.create(stream))
    await setDeletion(mirror, {})
    const { kafkaConfigs: configs, partitions: count } = stream
    if (!isDeepStrictEqual(mirror.copy.kafkaConfigs, configs))
      await mirror.change({ kafkaConfigs: { configs } })
    return await mirror.plan(count)
  }

  private async followStart(stream: Stream, part: PartitionMirror, range: StreamPartition): Promise<void> {
    const start = Number(range.startOffset)
    if (this.retained.get(part) === start) return
    await part.startAt(start, range.timestampMs).catch(async error => {
      if (!hasCode(error, 'DENIED') || !(await this.isRetention(stream, range))) throw error
      this.retained.set(part, start)
    })
  }

  /** Whether the copy's own retention will delete its records before the source's start, once it is turned on. */
  private async isRetention({ name, retentionMs, retentionBytes }: Stream, range: StreamPartition) {
    const last = { stream: name, partition: range.partition, offset: range.startOffset - 1n }
    const [record] = await consume(this.context.target, last).catch(error =>
      hasCode(error, 'OFFSET_OUT_OF_RANGE') ? [] : Promise.reject(error),
    )
    if (record === undefined) return false
    return (
      retentionBytes !== undefined ||
      (retentionMs !== undefined && record.timestampMs + retentionMs <= Date.now())
    )
  }

  private attempt<Result>(stream: Stream, work: () => Promise<Result>, kind = 'stream') {
    return this.context.failures.attempt(`${kind} ${stream.name}`, () =>
      work().catch(error => this.requireDeleted(stream, error)),
    )
  }

  /** Rethrows the error unless the source has deleted the stream meanwhile. The next wave deletes the copy. */
  private async requireDeleted({ id }: Stream, error: unknown): Promise<undefined> {
    const mayBeDeleted = hasCode(error, 'NO_SUCH_STREAM', 'MIRROR', 'INVALID_ARGUMENT')
    if (!mayBeDeleted || (await catalogOf(this.context.source)).streams.some(each => each.id === id))
      throw error
    return undefined
  }

  private async create(stream: Stream): Promise<StreamMirror> {
    const { target, ledger, signal } = this.context
    const { name } = stream
    const entry = streamEntry(stream)
    if (!this.mirrors.has(entry)) {
      const { streams: existing } = await target.call('read', StreamsClient, each => each.list, { name })
      if (existing.length > 0) {
        // As in a restore, a stream that a client has only created is replaced.
        if (!this.overwrites && (await isWritten(target, name))) {
          const why =
            'a client has written to a stream of this name in the destination; delete it, or use --overwrite'
          throw new RoundhouseError('MIRROR', { partition: name, why })
        }
        await this.deleteCopy(name)
      }
      await ledger.add('streams', [Buffer.from(entry)])
      this.mirrors.set(entry, null)
    }
    const held = { ...stream, retentionMs: undefined, retentionBytes: undefined, compactAfterMs: undefined }
    const options = { skipGaps: true, isPlainLog: false, signal }
    const mirror = await StreamMirror.open(held, this.context, options)
    this.mirrors.set(entry, mirror)
    return mirror
  }

  private async delete(entry: string): Promise<void> {
    await this.deleteCopy(nameIn(entry))
    await this.context.ledger.remove('streams', [Buffer.from(entry)])
    this.mirrors.delete(entry)
  }

  private async deleteCopy(name: string): Promise<void> {
    this.groups.forget()
    await this.context.target
      .call('write', StreamsClient, each => each.delete, { name })
      .catch(error => {
        if (!hasCode(error, 'NO_SUCH_STREAM')) throw error
      })
  }
}

async function setDeletion(mirror: StreamMirror, stream: Partial<Stream>): Promise<void> {
  const wanted = deletionSettings(stream)
  if (!isDeepStrictEqual(deletionSettings(mirror.copy), wanted)) await mirror.change(wanted)
}
