/**
 * A Kafka cluster as the source of `import`. It has no keys and needs no position: each wave compares the ends of the
 * partitions and the offsets of the groups with their copies.
 */
import { setMaxListeners } from 'node:events'
import { hasCode, RemoteError } from '../../../base/errors.ts'
import { inParallel } from '../../../base/lib/in-parallel.ts'
import { sum } from '../../../base/lib/lists.ts'
import { amount } from '../../../base/lib/plural.ts'
import { streamLimits } from '../../../core/metadata/streams.ts'
import { Failures } from '../failures.ts'
import type { Ledger } from '../follow/ledger.ts'
import type { Changes, Difference, KeyReader, Preview, Retry, Source, Subscription } from '../source.ts'
import { streamDifferences } from '../streams/compare.ts'
import type { StreamsContext } from '../streams/context.ts'
import type { Cluster, Position, StreamReader } from '../streams/ports.ts'
import { activeGroupsOf, catalogOf, groupsOf, rangeOf, retrying, writtenStreams } from '../streams/reads.ts'
import { checkRights, requireWritable } from '../streams/rights.ts'
import { releaseStreams, StreamsCopy } from '../streams/streams-copy.ts'
import type { Brokers } from './brokers.ts'
import { hiddenAmong, requireVisible } from './hidden.ts'
import { type KafkaReaderOptions, KafkaStreams } from './reader.ts'

export interface KafkaSourceOptions extends Omit<KafkaReaderOptions, 'failures' | 'onInvalidTime'> {
  /** Its metadata must have been read. */
  readonly brokers: Brokers
  readonly target: Cluster
  readonly overwrites: boolean
  ledgerOf(name: string): Ledger
  log(line: string): void
}

const noKeys: KeyReader = {
  async *scan() {},
  missing: async () => [],
  async read() {},
  close() {},
}

/** This keeps the process within 256 MiB. */
const partitionsAtOnce = 8

const alwaysOmitted = 'users, ACLs, quotas, and the state of idempotent and transactional producers'

export class KafkaSource implements Source {
  readonly name: string
  /** That of a Roundhouse cluster's Kafka port is the cluster's own. */
  readonly clusterId: string | null
  readonly databases = []
  private readonly options: KafkaSourceOptions
  private readonly from: KafkaStreams
  private readonly failures: Failures
  /** By subject, such as a topic. */
  private readonly notes = new Map<string, string>()
  private streams: StreamsCopy | null = null
  private compared = 0

  constructor(options: KafkaSourceOptions) {
    this.options = options
    this.clusterId = options.brokers.metadata.clusterId
    this.name = `Kafka cluster ${this.clusterId}`
    this.failures = new Failures(options.log)
    const onInvalidTime = (topic: string, where: string) =>
      this.note(`the timestamps in ${topic} that are not milliseconds since 1970, as in ${where}`, topic)
    this.from = new KafkaStreams({ ...options, failures: this.failures, onInvalidTime })
  }

  async open(): Promise<KeyReader> {
    await this.from.list()
    return noKeys
  }

  async otherData(): Promise<string[]> {
    await this.from.list()
    const { target } = this.options
    const written = await writtenStreams(target, name => this.from.topics.has(name))
    const existing = (await catalogOf(target)).streams.filter(({ name }) => this.from.topics.has(name))
    const groups = [...(await groupsOf(target, existing)).keys(), ...(await activeGroupsOf(target, existing))]
    if (written.length === 0 && groups.length > 0)
      return [`the group ${groups[0]} in a stream of the same name`]
    return written.slice(0, 3).map(name => `records in the stream ${name}`)
  }

  async streamNames(): Promise<string[]> {
    return this.options.brokers.metadata.topics.flatMap(({ name, isInternal }) => (isInternal ? [] : [name!]))
  }

  async *otherDifferences(retry: Retry): AsyncGenerator<Difference> {
    const { target, isSelected } = this.options
    await retry(() => this.checkLists())
    yield* streamDifferences({ from: this.from, target, retry, isSelected, onRecord: () => this.compared++ })
  }

  release(): Promise<void> {
    return releaseStreams(this.from, this.options.ledgerOf(this.name))
  }

  records() {
    const parts = (this.streams?.parts ?? []).map(({ progress }) => progress)
    return {
      written: sum(parts.map(({ copied }) => copied)),
      waiting: sum(parts.map(({ next, end }) => Math.max(0, end - next))),
      compared: this.compared,
    }
  }

  remarks() {
    const configs = [...this.from.topics].flatMap(([name, { omitted }]) =>
      omitted.map(each => `the config ${each} of ${name}, which the destination does not support`),
    )
    return { notes: [alwaysOmitted, ...configs, ...this.notes.values()], failures: this.failures.texts }
  }

  async preview(retry: Retry): Promise<Preview> {
    const context = await this.contextOf(this.options.signal, () => {})
    const from = retrying(this.from, retry)
    const topics = await this.check(context, retry, Number.POSITIVE_INFINITY)
    const found = await from.groups(await from.list())
    const groups = Array.from(found.keys(), name => String(Buffer.from(name, 'latin1'))).sort()
    const offsets = sum(topics.map(each => each.offsets))
    const lines = [
      ...topics.map(
        each =>
          `topic ${each.name}: ${amount(each.partitions, 'partition')}, up to ${amount(each.offsets, 'record')}`,
      ),
      ...groups.map(name => `group ${name}`),
      `would copy ${amount(topics.length, 'topic')} with up to ${amount(offsets, 'record')}, and ${amount(groups.length, 'group')}`,
    ]
    return { json: { topics, groups }, text: lines.join('\n') }
  }

  async subscribe(changes: Changes, _position: string | null, signal: AbortSignal): Promise<Subscription> {
    // Each partition has a listener.
    setMaxListeners(0, signal)
    const context = await this.contextOf(signal, changes.copied)
    if (this.streams === null) {
      await this.check(context, changes.retry, 1)
      for (const note of this.remarks().notes) this.options.log(`will not copy ${note}`)
    }
    const streams = await StreamsCopy.open(context, this.options.overwrites)
    this.streams = streams
    const sync = async (isDraining: boolean) => {
      this.failures.expire(isDraining ? 0 : undefined)
      await streams.sync(isDraining)
      return null
    }
    const finish = async () => {
      await streams.finish()
      await this.checkLists()
    }
    return { ...noKeys, sync, finish }
  }

  private note(text: string, subject = text): void {
    if (this.notes.has(subject)) return
    this.notes.set(subject, text)
    if (this.streams !== null) this.options.log(`will not copy ${text}`)
  }

  private async checkLists(): Promise<void> {
    const { brokers, isSelected } = this.options
    await brokers.refresh()
    await this.failures.attempt('all topics and groups', () => requireVisible(brokers, isSelected))
  }

  private async contextOf(signal: AbortSignal, onCopied: (item: string) => void): Promise<StreamsContext> {
    const { brokers, target, ledgerOf, isSelected } = this.options
    const { from, failures, name: source } = this
    const { auditStream } = await catalogOf(target)
    return {
      from,
      target,
      failures,
      signal,
      ledger: ledgerOf(source),
      partitionsAtOnce,
      isCopied: isSelected,
      onCopied,
      onKept: text => this.note(text),
      check({ name, partitions }) {
        const { error = null } = from.topics.get(name) ?? {}
        if (error !== null) throw error
        if (name === auditStream)
          throw new RemoteError('MIRROR', "the destination's audit stream has that name")
        if (partitions > streamLimits.partitionsMax)
          throw new RemoteError(
            'MIRROR',
            `it has ${partitions} partitions, but a stream has at most ${streamLimits.partitionsMax}`,
          )
      },
      async requireDeleted(name) {
        if ((await hiddenAmong(brokers, [name])).length > 0)
          throw new RemoteError(
            'DENIED',
            'the user may no longer describe it at the source; if it was deleted, use --vanished keep',
          )
      },
    }
  }

  /**
   * Finds what cannot be copied, without writing, and returns the other topics. It reads up to `count` offsets of each partition,
   * because only that shows a missing right, an old message format or a record that cannot be stored.
   */
  private async check(context: StreamsContext, retry: Retry, count: number) {
    const { target, failures } = context
    const from = retrying(this.from, retry)
    await retry(() => this.checkLists())
    await checkRights({ ...context, from }, false, this.options.log)
    const streams = await from.list()
    const others = (await catalogOf(target)).streams.filter(({ name }) => !this.from.topics.has(name))
    const counts = [...others, ...streams].map(({ partitions }) => partitions)
    const { streamsMax, allPartitionsMax } = streamLimits
    const limit = `a cluster has at most ${streamsMax} streams and ${allPartitionsMax} partitions`
    if (counts.length > streamsMax || sum(counts) > allPartitionsMax)
      await failures.attempt('all topics', () => Promise.reject(new RemoteError('STREAMS_FULL', limit)))
    const topics = await inParallel(streams, partitionsAtOnce, stream =>
      failures.attempt(`stream ${stream.name}`, async () => {
        const { name, partitions, kafkaConfigs: configs } = stream
        context.check!(stream)
        await requireWritable(target, name)
        const ranges = (await from.describe(name)).partitions.map(rangeOf)
        for (const [partition, { start, end }] of ranges.entries())
          await decode(from, { stream: name, partition, offset: start }, Math.min(end, start + count))
        return { name, partitions, offsets: sum(ranges.map(({ start, end }) => end - start)), configs }
      }),
    )
    return topics.flatMap(each => each ?? [])
  }
}

/** Decodes the records from a position up to `end`, except those that retention deletes meanwhile. */
async function decode(from: StreamReader, at: Position, end: number): Promise<void> {
  for (let { offset } = at; offset < end; )
    try {
      const page = await from.read({ ...at, offset }, end === offset + 1)
      for (const _ of page.records());
      offset = page.next
    } catch (error) {
      if (!hasCode(error, 'OFFSET_OUT_OF_RANGE')) throw error
      offset = Math.max(offset + 1, rangeOf((await from.describe(at.stream)).partitions[at.partition]!).start)
    }
}
