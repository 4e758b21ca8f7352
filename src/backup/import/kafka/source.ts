/**
 * A Kafka cluster as the source of `import`. It has no keys and needs no position: each wave compares the ends of the
 * partitions and the offsets of the groups with their copies.
 */
import { setMaxListeners } from 'node:events'
import { RemoteError } from '../../../base/errors.ts'
import { streamLimits } from '../../../core/metadata/streams.ts'
import { Failures } from '../failures.ts'
import type { Ledger } from '../follow/ledger.ts'
import type { VanishedRule } from '../follow/vanished.ts'
import type { Changes, Difference, KeyReader, Preview, Retry, Source, Subscription } from '../source.ts'
import { checkRights, checkStreams } from '../streams/checks.ts'
import { streamDifferences } from '../streams/compare.ts'
import type { StreamsContext } from '../streams/context.ts'
import { countsOf } from '../streams/partition-mirror.ts'
import type { Cluster } from '../streams/ports.ts'
import { activeGroupsOf, catalogOf, groupsOf, retrying, writtenStreams } from '../streams/reads.ts'
import { releaseStreams, StreamsCopy } from '../streams/streams-copy.ts'
import type { Brokers } from './brokers.ts'
import { hiddenAmong, requireVisible } from './hidden.ts'
import { type KafkaReaderOptions, KafkaStreams } from './reader.ts'

export interface KafkaSourceOptions extends Omit<KafkaReaderOptions, 'failures' | 'onInvalidTime'> {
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
  /** If the source is the Kafka port of a Roundhouse cluster, this is that cluster's own ID. */
  readonly clusterId: string | null
  readonly databases = []
  preview: Preview | undefined
  private readonly options: KafkaSourceOptions
  private readonly from: KafkaStreams
  private readonly failures: Failures
  /**
   * A failure for each topic whose records are copied without some timestamps. No wave reads those records again, so the failure does not
   * expire.
   */
  private readonly lostTimes = new Map<string, string>()
  private streams: StreamsCopy | null = null
  private compared = 0

  constructor(options: KafkaSourceOptions) {
    this.options = options
    this.clusterId = options.brokers.metadata.clusterId
    this.name = `Kafka cluster ${this.clusterId}`
    this.failures = new Failures(options.log)
    const onInvalidTime = (topic: string, where: string) => {
      if (this.lostTimes.has(topic)) return
      const text = `the timestamps in ${topic} that are not milliseconds since 1970, as in ${where}`
      this.lostTimes.set(topic, `${text}; such a record gets the time of its copy`)
      options.log(`will not copy ${text}`)
    }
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
    return { ...countsOf(this.streams?.parts ?? []), compared: this.compared }
  }

  remarks() {
    const { notes, failures } = this.failures.remarks
    return { notes: [...this.omitted, ...notes], failures: [...failures, ...this.lostTimes.values()] }
  }

  private get omitted(): string[] {
    const configs = [...this.from.topics].flatMap(([name, { omitted }]) =>
      omitted.map(each => `the config ${each} of ${name}, which the destination does not support`),
    )
    return [alwaysOmitted, ...configs]
  }

  async subscribe(changes: Changes, _position: string | null, signal: AbortSignal): Promise<Subscription> {
    // Each partition has a listener.
    setMaxListeners(0, signal)
    const context = await this.contextOf(signal, changes.copied)
    if (this.preview === undefined) {
      await changes.retry(() => this.checkLists())
      await checkRights({ ...context, from: retrying(this.from, changes.retry) }, false, this.options.log)
      this.preview = await checkStreams(context, changes)
      for (const note of changes.isDryRun ? [] : this.omitted) this.options.log(`will not copy ${note}`)
    }
    if (changes.isDryRun) return { ...noKeys, sync: async () => null }
    const streams = await StreamsCopy.open(context, this.options.overwrites && this.streams === null)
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

  private async checkLists(): Promise<void> {
    const { brokers, isSelected } = this.options
    await brokers.refresh()
    await this.failures.attempt('all topics and groups', () => requireVisible(brokers, isSelected))
  }

  private async contextOf(signal: AbortSignal, onCopied: Changes['copied']): Promise<StreamsContext> {
    const { brokers, target, ledgerOf, isSelected, vanished } = this.options
    const { from, failures, name: source } = this
    const { auditStream } = await catalogOf(target)
    return {
      from,
      target,
      failures,
      vanished,
      signal,
      ledger: ledgerOf(source),
      partitionsAtOnce,
      isCopied: isSelected,
      onCopied,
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
}
