/**
 * A Kafka cluster as the source of `import`. It has no keys and needs no position: each wave compares the ends of the
 * partitions and the offsets of the groups with their copies.
 */
import { setMaxListeners } from 'node:events'
import { hasCode, RemoteError, RoundhouseError } from '../../../base/errors.ts'
import { inParallel } from '../../../base/lib/in-parallel.ts'
import { sum } from '../../../base/lib/lists.ts'
import { amount } from '../../../base/lib/plural.ts'
import { bytesText } from '../../../base/lib/units.ts'
import { limits } from '../../../core/keyspace/limits.ts'
import { streamLimits } from '../../../core/metadata/streams.ts'
import { Failures } from '../failures.ts'
import type { Ledger } from '../follow/ledger.ts'
import type { VanishedRule } from '../follow/vanished.ts'
import type { Changes, Difference, KeyReader, Preview, Source, Subscription } from '../source.ts'
import { streamDifferences } from '../streams/compare.ts'
import { namesIn, type StreamsContext } from '../streams/context.ts'
import type { Cluster } from '../streams/ports.ts'
import { callsMax, catalogOf, firstRecord, isWritten, rangeOf } from '../streams/reads.ts'
import { checkRights } from '../streams/rights.ts'
import { StreamsCopy, streamEntry } from '../streams/streams-copy.ts'
import type { Brokers } from './brokers.ts'
import { type KafkaReaderOptions, KafkaStreams } from './reader.ts'

export interface KafkaSourceOptions extends Omit<KafkaReaderOptions, 'failures'> {
  /** Its metadata must have been read. */
  readonly brokers: Brokers
  readonly target: Cluster
  readonly overwrites: boolean
  readonly vanished: VanishedRule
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
  private streams: StreamsCopy | null = null
  private compared = 0

  constructor(options: KafkaSourceOptions) {
    this.options = options
    this.clusterId = options.brokers.metadata.clusterId
    this.name = `Kafka cluster ${this.clusterId}`
    this.failures = new Failures(options.log)
    this.from = new KafkaStreams({ ...options, failures: this.failures })
  }

  async open(): Promise<KeyReader> {
    await this.from.list()
    return noKeys
  }

  async otherData(): Promise<string[]> {
    const { target } = this.options
    await this.from.list()
    const { streams, auditStream } = await catalogOf(target)
    const names = streams
      .map(({ name }) => name)
      .filter(name => name !== auditStream && this.from.topics.has(name))
    const written = await inParallel(names, callsMax.wide, name => isWritten(target, name))
    return names
      .filter((_, i) => written[i])
      .map(name => `records in the stream ${name}`)
      .slice(0, 3)
  }

  async streamNames(): Promise<string[]> {
    return this.options.brokers.metadata.topics.flatMap(({ name, isInternal }) => (isInternal ? [] : [name!]))
  }

  otherDifferences(): AsyncIterable<Difference> {
    const { target, isSelected } = this.options
    return streamDifferences({ from: this.from, target, isSelected, onRecord: () => this.compared++ })
  }

  async release(): Promise<void> {
    const ledger = this.options.ledgerOf(this.name)
    const streams = await this.from.list()
    const present = {
      streams: new Set(streams.map(streamEntry)),
      groups: await this.from.groups(streams),
    }
    for (const [space, names] of Object.entries(present))
      await ledger.remove(
        space,
        (await namesIn(ledger, space)).filter(name => !names.has(name.toString('latin1'))),
      )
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
    const active = this.from.lastGroups.filter(({ hasMembers }) => hasMembers)
    const commits = active.map(
      ({ name }) => `the later commits of the group ${name}, which still has members at the source`,
    )
    return { notes: [alwaysOmitted, ...configs, ...commits], failures: this.failures.texts }
  }

  async preview(): Promise<Preview> {
    const topics = await this.check(await this.contextOf(this.options.signal))
    const groups = this.from.lastGroups.map(({ name }) => String(name))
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

  async subscribe(_: Changes, _position: string | null, signal: AbortSignal): Promise<Subscription> {
    // Each partition has a listener.
    setMaxListeners(0, signal)
    const context = await this.contextOf(signal)
    if (this.streams === null) {
      await this.check(context)
      for (const note of this.remarks().notes) this.options.log(`will not copy ${note}`)
    }
    const streams = await StreamsCopy.open(context, this.options.overwrites)
    this.streams = streams
    const sync = async (isDraining: boolean) => {
      this.failures.expire(isDraining ? 0 : undefined)
      await streams.sync()
      return null
    }
    return { ...noKeys, sync, finish: () => streams.finish() }
  }

  private async contextOf(signal: AbortSignal): Promise<StreamsContext> {
    const { target, ledgerOf, isSelected, vanished } = this.options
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
      // Kafka also hides the topics that the user may no longer describe, and the destination may have their only copy.
      beforeDeleting(gone, copiedCount) {
        if (vanished === 'delete' || gone.length <= copiedCount / 2) return
        const why = `${gone.length} of the ${amount(copiedCount, 'copied topic')} vanished or were recreated, such as ${gone[0]}. To continue, run the import again with --vanished keep or --vanished delete`
        throw new RoundhouseError('IMPORT', { source, why })
      },
    }
  }

  /**
   * Finds what cannot be copied, without writing, and returns the other topics. It reads the first record of each partition,
   * because only that shows a missing right or an old message format.
   */
  private async check(context: StreamsContext) {
    const { from, failures } = this
    await checkRights(context, false, this.options.log)
    const streams = await from.list()
    const topics = await inParallel(streams, callsMax.wide, stream =>
      failures.attempt(`stream ${stream.name}`, async () => {
        const { name, partitions, kafkaConfigs: configs } = stream
        context.check!(stream)
        if (Number(configs['max.message.bytes']) > limits.callBytesMax)
          this.options.log(
            `warning: ${name} allows records of more than ${bytesText(limits.callBytesMax)}, which cannot be copied`,
          )
        const ranges = (await from.describe(name)).partitions.map(rangeOf)
        for (const [partition, { start, end }] of ranges.entries())
          await firstRecord(from, { stream: name, partition, offset: start }, Math.min(end, start + 1)).catch(
            error =>
              // Retention has just deleted it.
              hasCode(error, 'OFFSET_OUT_OF_RANGE') ? undefined : Promise.reject(error),
          )
        return { name, partitions, offsets: sum(ranges.map(({ start, end }) => end - start)), configs }
      }),
    )
    await from.groups(streams)
    return topics.flatMap(each => each ?? [])
  }
}
