/**
 * Keeps the streams of the destination equal to those of the source. Each wave mirrors the partitions that have grown.
 *
 * A copy has no retention or compaction until `finish`. It would otherwise delete records under settings that the source may have changed
 * meanwhile, and no later wave could put them back. Instead, the import truncates the copy as retention deletes records at the source.
 *
 * A source that has lost its disk looks like one that has deleted its streams, and the copies may then be all that is left. So
 * nothing is deleted merely because the source lacks it, unless the rule for vanished data is `delete`.
 */
import { isDeepStrictEqual } from 'node:util'
import { hasCode, notReady, RemoteError, RoundhouseError } from '../../../base/errors.ts'
import { type Stream, type StreamPartition, StreamsClient } from '../../../base/gen/roundhouse/v1/streams.ts'
import { quote } from '../../../base/lib/bytes.ts'
import { inParallel } from '../../../base/lib/in-parallel.ts'
import type { Ledger } from '../follow/ledger.ts'
import type { StreamsContext } from './context.ts'
import { GroupsCopy } from './groups-copy.ts'
import { keyOf, OwnWrites, type Values } from './own-writes.ts'
import { distrust, type PartitionMirror } from './partition-mirror.ts'
import type { StreamReader } from './ports.ts'
import {
  callsMax,
  catalogOf,
  describe,
  firstRecord,
  groupsOf,
  isWritten,
  rangeOf,
  readerOf,
} from './reads.ts'
import { partitionsAtOnce, StreamMirror } from './stream-mirror.ts'
import { requireRead } from './unread-records.ts'

/** Each truncation creates an event in the destination, so deletions by the source's retention are followed only this often. */
const retentionMs = 60_000

/** A stream's name in the ledger. With the ID, a restart notices that the source has recreated the stream. */
export const streamEntry = ({ id, name }: { readonly id: bigint | number; readonly name: string }) =>
  `${id} ${name}`

type Settings = Record<string, string>

function settingsOf(stream: Partial<Stream>): Settings {
  const limits = { retention_ms: stream.retentionMs, retention_bytes: stream.retentionBytes }
  const all = Object.entries({ ...stream.kafkaConfigs, ...limits, compact_after_ms: stream.compactAfterMs })
  return Object.fromEntries(all.flatMap(([name, value]) => (value === undefined ? [] : [[name, `${value}`]])))
}

const settingsKeyOf = ({ copyId }: StreamMirror) => `${copyId}/settings`

const nameIn = (entry: string) => entry.slice(entry.indexOf(' ') + 1)

const rejection = (partition: string, why: string) => new RoundhouseError('MIRROR', { partition, why })

const copyAgainText = 'to replace the copy, delete the stream here or use --vanished delete'

const hasRetention = (stream: Stream) => (stream.retentionMs ?? stream.retentionBytes) !== undefined

/** Removes from the ledger the streams and groups that the source no longer has, so that they are never deleted. */
export async function releaseStreams(from: StreamReader, ledger: Ledger): Promise<void> {
  const streams = await from.list()
  const [entries, groups] = [new Set(streams.map(streamEntry)), await from.groups(streams)]
  const gone = (await ledger.namesIn('streams')).filter(entry => !entries.has(String(entry)))
  await ledger.remove('streams', gone)
  await (await OwnWrites.load(ledger)).forget((_, group) => group !== undefined && !groups.has(group))
}

export class StreamsCopy {
  private readonly context: StreamsContext
  /** `--overwrite` covers only the streams that the first wave creates. */
  private overwrites: boolean
  private readonly own: OwnWrites
  private readonly groups: GroupsCopy
  /** By entry. It has every stream in the ledger, with null until its mirror is open. */
  private readonly mirrors = new Map<string, StreamMirror | null>()
  /** For each partition, a start offset of the source to which the copy was not truncated. */
  private readonly retained = new WeakMap<PartitionMirror, number>()
  private truncatedMs = Number.NEGATIVE_INFINITY
  /** The last wave has not ended normally. */
  private isInterrupted = false

  private constructor(context: StreamsContext, overwrites: boolean, own: OwnWrites) {
    this.context = context
    this.overwrites = overwrites
    this.own = own
    this.groups = new GroupsCopy(context, own)
  }

  static async open(context: StreamsContext, overwrites: boolean): Promise<StreamsCopy> {
    const copy = new StreamsCopy(context, overwrites, await OwnWrites.load(context.ledger))
    for (const entry of await context.ledger.namesIn('streams')) copy.mirrors.set(String(entry), null)
    return copy
  }

  get parts(): PartitionMirror[] {
    return [...this.mirrors.values()].flatMap(mirror => mirror?.parts ?? [])
  }

  /** Copies everything that the source had when it was called, and returns the streams that have not failed. */
  async sync(isDraining: boolean): Promise<readonly Stream[]> {
    const { from, target, isCopied, failures } = this.context
    if (this.isInterrupted) distrust(this.parts)
    this.isInterrupted = true
    // If the destination now has another stream of the same name, the mirror's state does not apply to it, and is dropped. A copy that was
    // deleted is created again only by a drain.
    const ids = new Map((await catalogOf(target)).streams.map(({ name, id }) => [name, id]))
    for (const [entry, mirror] of this.mirrors)
      if (mirror !== null && ids.get(mirror.name) !== mirror.copyId && (isDraining || ids.has(mirror.name)))
        this.mirrors.set(entry, null)
    const streams = (await from.list()).filter(({ name }) => isCopied(name))
    const entries = new Set(streams.map(streamEntry))
    const gone = [...this.mirrors.keys()].filter(entry => !entries.has(entry))
    for (const entry of gone) {
      const name = nameIn(entry)
      const isRecreated = streams.some(each => each.name === name)
      await failures.attempt(`stream ${name}`, () =>
        this.delete(entry, isRecreated ? 'the source has recreated it' : null),
      )
    }
    // Offsets are read before the ends of the partitions, so that no offset is ahead of the copied records.
    const groups = await from.groups(streams)
    const followsRetention = performance.now() - this.truncatedMs >= retentionMs
    if (followsRetention) this.truncatedMs = performance.now()
    const plans = await inParallel(streams, callsMax.wide, async stream =>
      ((await this.attempt(stream, () => this.plan(stream))) ?? []).map(each => ({ ...each, stream })),
    )
    this.overwrites = false
    await inParallel(
      plans.flat(),
      this.context.partitionsAtOnce ?? partitionsAtOnce,
      async ({ stream, part, ranges }) => {
        const range = ranges.source!
        if (!(await this.attempt(stream, () => part.run(ranges).then(() => true)))) return
        // An empty partition is followed at once, because a consumer's offset can be at its end.
        if (followsRetention || !hasRetention(stream) || range.startOffset === range.endOffset)
          await this.attempt(stream, () => this.followStart(stream, part, range), 'the truncation of stream')
      },
    ).finally(() => this.recordEnds())
    this.context.signal.throwIfAborted()
    const copied = streams.filter(({ name }) => !failures.current.has(`stream ${name}`))
    await this.restartOutdated(copied)
    const mirrors = copied.flatMap(stream => this.mirrors.get(streamEntry(stream)) ?? [])
    await this.groups.write(groups, mirrors)
    this.isInterrupted = false
    return copied
  }

  async finish(): Promise<void> {
    const { from, target, failures, isCopied } = this.context
    const selected = async (side: StreamReader) => (await side.list()).filter(({ name }) => isCopied(name))
    this.truncatedMs = Number.NEGATIVE_INFINITY
    // The members are listed before the last wave, so that the wave includes the last commit of a member that leaves in between.
    const active = await from.activeGroups(await selected(from))
    const streams = await this.sync(true)
    const hasMembers = 'it still has members at the source; stop them, and repeat the import with --overwrite'
    for (const group of active)
      failures.add(`the later commits of the group ${quote(Buffer.from(group, 'latin1'))}`, hasMembers)
    const groups = await groupsOf(target, await selected(readerOf(target)))
    await inParallel(streams, callsMax.wide, async stream => {
      const mirror = this.mirrors.get(streamEntry(stream))
      if (mirror == null) return
      await this.attempt(stream, async () => {
        // The records that an open transaction holds back may include committed ones, whose transactions have already been copied in other
        // partitions and in groups.
        for (const { name: partition, heldBack: why } of mirror.parts)
          if (why !== null)
            throw rejection(partition, `${why}; once it has ended, repeat the import with --overwrite`)
        if (hasRetention(stream)) await requireRead(target, stream, groups)
        await this.configure(mirror, stream)
      })
    })
  }

  private async recordEnds(): Promise<void> {
    const endsOf = ({ copyId, parts }: StreamMirror) =>
      parts.map(({ ownEnd }, partition): Values => [keyOf(copyId, partition), [`${ownEnd}`]])
    await this.own.set([...this.mirrors.values()].flatMap(mirror => (mirror === null ? [] : endsOf(mirror))))
  }

  /**
   * Deletes the copies that still have keys which the source has deleted, and then throws NOT_READY. The next wave copies those streams
   * again.
   */
  private async restartOutdated(verified: readonly Stream[]): Promise<void> {
    const deleted: string[] = []
    const reason = 'the source has removed tombstones that were not copied'
    for (const stream of verified) {
      const entry = streamEntry(stream)
      if (!this.mirrors.get(entry)?.parts.some(({ lacksTombstones }) => lacksTombstones)) continue
      await this.attempt(stream, () => this.delete(entry, reason).then(() => deleted.push(stream.name)))
    }
    if (deleted.length === 0) return
    throw new RemoteError('NOT_READY', `${deleted.join(', ')} must be copied again, because ${reason}`)
  }

  /** Copies the settings, and returns the partitions. */
  private async plan(stream: Stream) {
    this.context.check?.(stream)
    const mirror = this.mirrors.get(streamEntry(stream)) ?? (await this.create(stream))
    await this.configure(mirror, { kafkaConfigs: stream.kafkaConfigs })
    return await mirror.plan(stream.partitions)
  }

  /** Gives the copy these settings, except those that a client has changed. */
  private async configure(mirror: StreamMirror, stream: Partial<Stream>): Promise<void> {
    const [key, wanted] = [settingsKeyOf(mirror), settingsOf(stream)]
    const store = (...all: Settings[]) => this.own.set([[key, all.map(each => JSON.stringify(each))]])
    if (this.own.of(key).length === 0) await store(settingsOf(mirror.copy))
    const own: Settings[] = this.own.of(key).map(each => JSON.parse(each))
    if (isDeepStrictEqual(own, [wanted])) return
    const { partitions, revision = 0n, ...copy } = (await describe(this.context.target, mirror.name)).stream!
    const [here, next] = [settingsOf(copy), { ...wanted }]
    for (const name of Object.keys(Object.assign({}, here, wanted, ...own))) {
      if (here[name] === wanted[name] || own.some(each => each[name] === here[name])) continue
      this.context.failures.note(`the setting ${name} of ${mirror.name}, which a client has changed here`)
      if (here[name] === undefined) delete next[name]
      else next[name] = here[name]
    }
    await store(...own, wanted)
    const { retention_ms: ms = 0, retention_bytes: bytes = 0, compact_after_ms: after = 0, ...configs } = next
    const deletion = { retentionMs: BigInt(ms), retentionBytes: BigInt(bytes), compactAfterMs: BigInt(after) }
    // Partitions that a client has added here must not be compacted, unlike those that the source has added.
    const rules = { force: partitions === stream.partitions, ifId: mirror.copyId, ifRevision: revision }
    if (!isDeepStrictEqual(next, here))
      await mirror.change({ ...deletion, ...rules, kafkaConfigs: { configs } }).catch(error => {
        throw hasCode(error, 'STREAM_CHANGED') ? notReady(`a client has just changed ${mirror.name}`) : error
      })
    await store(wanted)
  }

  private async followStart(stream: Stream, part: PartitionMirror, range: StreamPartition): Promise<void> {
    const start = Number(range.startOffset)
    if (start <= part.start || this.retained.get(part) === start) return
    // If the source has a size limit, the copy gets it at the drain, and that limit then deletes the records.
    const isLimited = stream.retentionBytes !== undefined
    if (await this.mayDelete(stream, range.partition, start))
      return await part.startAt(start, range.timestampMs).catch(async error => {
        if (!hasCode(error, 'DENIED')) throw error
        if (!isLimited && !(await this.hasExpired(stream, range.partition, start))) throw error
        this.retained.set(part, start)
      })
    this.retained.set(part, start)
    if (!hasRetention(stream))
      this.context.failures.note(
        `the truncation of ${stream.name}; --vanished delete deletes those records here too`,
      )
  }

  /** Whether the copy may lose its records before this offset, which the source no longer has. */
  private async mayDelete(stream: Stream, partition: number, before: number): Promise<boolean> {
    return this.context.vanished === 'delete' || (await this.hasExpired(stream, partition, before))
  }

  /** Whether the copy has no record before this offset that is within the source's age limit. */
  private async hasExpired(
    { name, retentionMs }: Stream,
    partition: number,
    before: number,
  ): Promise<boolean> {
    const { target } = this.context
    const { start, end } = rangeOf((await describe(target, name)).partitions[partition]!)
    const last = Math.min(before, end) - 1
    const recordFrom = (offset: number, to: number) =>
      firstRecord(readerOf(target), { stream: name, partition, offset }, to)
    if (last < start || (await recordFrom(start, last + 1)) === undefined) return true
    if (retentionMs === undefined) return false
    const { timestampMs, producerTimestampMs = timestampMs } = (await recordFrom(last, end))!
    // Kafka's retention counts from the producer's time, and the copy of its record is younger.
    return Math.min(Number(timestampMs), Number(producerTimestampMs)) + Number(retentionMs) <= Date.now()
  }

  private attempt<Result>(stream: Stream, work: () => Promise<Result>, kind = 'stream') {
    return this.context.failures.attempt(`${kind} ${stream.name}`, () =>
      work().catch(error => this.unlessDeleted(stream, error)),
    )
  }

  /** Rethrows the error unless the source has deleted the stream meanwhile. The next wave handles its copy. */
  private async unlessDeleted({ id }: Stream, error: unknown): Promise<undefined> {
    const mayBeDeleted = hasCode(error, 'NO_SUCH_STREAM', 'MIRROR', 'INVALID_ARGUMENT')
    if (!mayBeDeleted || (await this.context.from.list()).some(each => each.id === id)) throw error
    return undefined
  }

  private async create(stream: Stream): Promise<StreamMirror> {
    const { target, ledger, signal, onCopied, vanished } = this.context
    const { name } = stream
    const entry = streamEntry(stream)
    const isResumed = this.mirrors.has(entry)
    if (!isResumed) {
      const existing = await this.existing(name)
      if (existing !== undefined) {
        // As in a restore, a stream that a client has only created is replaced. `--overwrite` does not cover what clients have added to a
        // copy.
        const isCopy = this.own.of(keyOf(existing.id, 0)).length > 0
        const use = this.overwrites && !isCopy ? null : await this.own.useOf(target, name)
        const remedy = isCopy && use !== null ? 'delete it' : 'delete it, or use --overwrite'
        if (use !== null || (!this.overwrites && (await isWritten(target, name))))
          throw rejection(name, `a client has used a stream of this name in the destination; ${remedy}`)
        if (isCopy && vanished !== 'delete' && (await isWritten(target, name)))
          throw rejection(
            name,
            `it has the records of a stream that the source no longer has; ${copyAgainText}`,
          )
        await this.deleteCopy(existing)
      }
      await ledger.add('streams', [Buffer.from(entry)])
      this.mirrors.set(entry, null)
      onCopied(`stream ${name}`)
    }
    const held = { ...stream, retentionMs: undefined, retentionBytes: undefined, compactAfterMs: undefined }
    const ownEndOf = (id: bigint, partition: number) => this.own.endOf(id, partition)
    const mayDelete = async (partition: number, before: number) => {
      const [current = stream] = await this.context.from.list(name)
      return await this.mayDelete(current, partition, before)
    }
    const options = { skipGaps: true, isPlainLog: false, signal, ownEndOf, mayDelete, onCopied }
    const mirror = await StreamMirror.open(held, this.context, options)
    // A client may have replaced the copy with its own stream, whose settings must stay.
    if (isResumed && this.own.of(settingsKeyOf(mirror)).length === 0) await mirror.verify(stream.partitions)
    this.mirrors.set(entry, mirror)
    return mirror
  }

  /** `reason` says why the stream must be copied again, and is null if the source has deleted it. A copy that clients use always stays. */
  private async delete(entry: string, reason: string | null): Promise<void> {
    const { target, ledger, requireDeleted, onCopied, failures, vanished } = this.context
    const name = nameIn(entry)
    if (reason === null) await requireDeleted?.(name)
    const copy = await this.existing(name)
    const use = copy === undefined ? null : await this.own.useOf(target, name)
    if (use !== null && reason !== null)
      throw rejection(name, `it must be copied again, because ${reason}, but ${use}; delete the stream here`)
    if (copy !== undefined && use === null && vanished === 'delete')
      // A deletion has no condition, so a client's first write can still fall between these two calls.
      await this.deleteCopy(copy)
    else if (copy !== undefined) {
      if (reason !== null)
        throw rejection(name, `it must be copied again, because ${reason}; ${copyAgainText}`)
      if (use === null && vanished === 'stop')
        throw rejection(
          name,
          'the source no longer has it, so its copy may be the only one; repeat the import with --vanished keep or --vanished delete',
        )
      const why = use ?? 'of --vanished keep'
      failures.note(`the deletion of ${name}, because ${why}; it stays, without retention or compaction`)
    }
    await ledger.remove('streams', [Buffer.from(entry)])
    this.mirrors.delete(entry)
    onCopied(`stream ${name}`)
  }

  private async existing(name: string): Promise<Stream | undefined> {
    return (await readerOf(this.context.target).list(name))[0]
  }

  private async deleteCopy({ name, id }: Stream): Promise<void> {
    await this.context.target
      .call('write', StreamsClient, each => each.delete, { name })
      .catch(error => {
        if (!hasCode(error, 'NO_SUCH_STREAM')) throw error
      })
    await this.own.forget(each => each === id)
  }
}
