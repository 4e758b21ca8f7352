import { RemoteError } from '../../../base/errors.ts'
import { type Stream, StreamPartition } from '../../../base/gen/roundhouse/v1/streams.ts'
import { pause } from '../../../base/lib/clock.ts'
import { fetchSchema } from '../../../wire/kafka/records/fetch.ts'
import { readCommitted } from '../../../wire/kafka/records/fetcher.ts'
import { listOffsetsSchema } from '../../../wire/kafka/records/list-offsets.ts'
import type { Failures } from '../failures.ts'
import type { Offsets, Page, Position, StreamReader } from '../streams/ports.ts'
import { readBytes, tombstoneMsMin } from '../streams/reads.ts'
import type { Brokers } from './brokers.ts'
import { checked } from './errors.ts'
import { activeGroupsOf, groupsOf } from './groups.ts'
import { pageOf } from './page.ts'
import { type Topic, topicsOf } from './topics.ts'

export interface KafkaReaderOptions {
  readonly brokers: Brokers
  readonly failures: Failures
  /** The number of replicas that the destination writes to before it acknowledges. */
  readonly majority: number
  readonly signal: AbortSignal
  isSelected(topic: string): boolean
  /** Runs for each record whose timestamp is dropped, whenever it is decoded. */
  onInvalidTime(topic: string, where: string): void
}

/** The timestamps with which ListOffsets returns the ends of a partition. */
const [earliest, latest] = [-2, -1]
const readUncommitted = 0
/** Only records that exist are fetched, so a broker waits only for its remote storage. */
const fetchWaitMs = 5_000
/** Enough for a marker and a small batch. A broker always returns the first batch whole. */
const singleReadBytes = 4_096
/** A broker can respond without records that it has, as when its remote storage is slow. */
const emptyFetches = { count: 5, pauseMs: 200 }

const namesOf = (streams: readonly Stream[]) => new Set(streams.map(({ name }) => name))

/** A Kafka as a source of streams. Its topics and their leaders are those of the last `list`, which every wave calls. */
export class KafkaStreams implements StreamReader {
  topics: ReadonlyMap<string, Topic> = new Map()
  private lastGroups: ReadonlyMap<string, Offsets> = new Map()
  private readonly options: KafkaReaderOptions

  constructor(options: KafkaReaderOptions) {
    this.options = options
  }

  async list(name?: string): Promise<Stream[]> {
    const { brokers, isSelected, majority } = this.options
    this.topics = await topicsOf(brokers, isSelected, majority)
    return Array.from(this.topics.values(), ({ stream }) => stream).filter(
      each => (name ?? each.name) === each.name,
    )
  }

  async groups(streams: readonly Stream[]) {
    const { brokers, failures } = this.options
    const groups = await groupsOf(brokers, namesOf(streams), failures)
    this.lastGroups = groups
    return groups
  }

  activeGroups(streams: readonly Stream[]): Promise<string[]> {
    return activeGroupsOf(this.options.brokers, namesOf(streams), this.lastGroups)
  }

  /** Kafka does not say where the last committed record is, so a partition ends at its last stable offset. */
  async describe(name: string) {
    const topic = this.topicOf(name)
    const starts = await this.offsetsOf(topic, earliest, readUncommitted)
    // In this order, a record that arrives in between does not look like an open transaction.
    const logEnds = await this.offsetsOf(topic, latest, readUncommitted)
    const stables = await this.offsetsOf(topic, latest, readCommitted)
    const partitions = starts.map((start, partition) => {
      const stable = Math.max(start, stables[partition]!)
      return StreamPartition.fromPartial({
        partition,
        startOffset: BigInt(start),
        endOffset: BigInt(stable),
        logEndOffset: BigInt(Math.max(stable, logEnds[partition]!)),
      })
    })
    return { stream: topic.stream, partitions }
  }

  tombstoneMsOf({ kafkaConfigs }: Stream): number {
    return Math.min(Number(kafkaConfigs['delete.retention.ms'] ?? tombstoneMsMin), tombstoneMsMin)
  }

  async read(at: Position, isSingle = false, attempt = 1): Promise<Page> {
    const { brokers, signal, onInvalidTime } = this.options
    const { stream: name, partition, offset: fetchOffset } = at
    const { stream, partitions } = this.topicOf(name)
    const action = `read ${name}/${partition} from offset ${fetchOffset}`
    const { topics, throttleTimeMs, errorCode } = await brokers.call(
      brokers.leaderOf(name, partitions[partition]!),
      fetchSchema,
      {
        maxWaitMs: fetchWaitMs,
        isolationLevel: readCommitted,
        topics: [
          {
            name,
            partitions: [
              { partition, fetchOffset, partitionMaxBytes: isSingle ? singleReadBytes : readBytes },
            ],
          },
        ],
      },
    )
    checked({ errorCode }, action)
    const [fetched] = topics[0]?.partitions ?? []
    // A broker enforces a quota with empty responses.
    if (throttleTimeMs > 0 && !fetched?.records?.length) {
      await pause(throttleTimeMs, signal)
      return await this.read(at, isSingle, attempt)
    }
    const { records, abortedTransactions } = checked(fetched, action)
    const page = pageOf(records ?? Buffer.alloc(0), abortedTransactions ?? [], at, offset =>
      onInvalidTime(name, `record ${offset} of partition ${partition}`),
    )
    if (page.next > fetchOffset) return page
    // An empty response never proves that there are no records, so nothing is skipped.
    if (attempt < emptyFetches.count) {
      await pause(emptyFetches.pauseMs * attempt, signal)
      return await this.read(at, isSingle, attempt + 1)
    }
    const text = `cannot ${action} at the source: the responses have no batch`
    if (stream.compactAfterMs === undefined) throw new RemoteError('NOT_READY', text)
    // This can last, so it must not hold back the other topics.
    throw new RemoteError(
      'MIRROR',
      `${text}; if compaction has emptied the end of the partition, append a record to it`,
    )
  }

  private topicOf(name: string): Topic {
    const topic = this.topics.get(name)
    if (topic === undefined) throw new RemoteError('NO_SUCH_STREAM', `the source has deleted ${name}`)
    if (topic.error !== null) throw topic.error
    return topic
  }

  /** Returns an offset per partition. */
  private async offsetsOf(
    { stream: { name }, partitions }: Topic,
    timestampMs: number,
    isolationLevel: number,
  ): Promise<number[]> {
    const { brokers } = this.options
    const leaders = partitions.map(each => brokers.leaderOf(name, each))
    const responses = await Promise.all(
      Array.from(new Set(leaders), leader => {
        const led = leaders.flatMap((each, partition) =>
          each === leader ? [{ partition, timestampMs }] : [],
        )
        return brokers.call(leader, listOffsetsSchema, {
          isolationLevel,
          topics: [{ name, partitions: led }],
        })
      }),
    )
    const found = new Map(
      responses.flatMap(({ topics }) => topics[0]?.partitions ?? []).map(each => [each.partition, each]),
    )
    return leaders.map(
      (_, partition) => checked(found.get(partition), `read the offsets of ${name}/${partition}`).offset,
    )
  }
}
