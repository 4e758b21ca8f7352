/**
 * The partitions that one connection fetches, kept from one request to the next so that an unchanged partition costs
 * nothing. A *full* request lists all partitions, and the session only adopts the differences. An *incremental* one
 * (KIP-227) lists just the differences, and its response omits the unchanged partitions too.
 *
 * A connection has one session, which ends with it. Between requests a session holds only partitions that exist, and
 * the node limits their total (node/streams/tails.ts).
 */
import { randomInt } from 'node:crypto'
import { hasCode } from '../../../base/errors.ts'
import { inParallel } from '../../../base/lib/in-parallel.ts'
import type { PartitionWatch, WatchedPartition } from '../../../cluster/node/streams/ports.ts'
import type { StreamService } from '../../../cluster/node/streams/streams.ts'
import type { ClientConnection, RequestContext } from '../api.ts'
import { errorCodes } from '../errors.ts'
import { knownTopicWithId } from '../topics/lookup.ts'
import { type NamedTopic, partitionFailure, partitionsAtOnceMax, topicResolver } from './partitions.ts'

export interface WantedPartition {
  readonly partition: number
  readonly fetchOffset: number
  readonly partitionMaxBytes: number
}

type Listed<Partition> = NamedTopic & { readonly partitions: readonly Partition[] }

export interface SessionTopic extends NamedTopic {
  readonly key: string
  readonly cursors: Map<number, FetchCursor>
}

export interface FetchCursor {
  readonly topic: SessionTopic
  readonly partition: number
  fetchOffset: number
  bytesMax: number
  /** Partitions are read in ascending order of this. */
  turn: number
  /** The request that last listed it. */
  listedIn: number
  /** Null until the partition is found. */
  watched: WatchedPartition | null
  /** The range in the last response. */
  sentStart: number
  sentStable: number
  sentEnd: number
  /** The outcome of the current request. */
  errorCode: number
  batches: Buffer[] | null
}

/** Epochs wrap around to 1. */
const epochMax = 2 ** 31 - 1

const sessions = new WeakMap<ClientConnection, FetchSession>()

export class FetchSession {
  readonly watch: PartitionWatch
  /** The partitions that may have something to report. All others are at their end, and their last report still holds. */
  readonly active = new Set<FetchCursor>()
  /** Called when a partition becomes active during a request. */
  onActive = () => {}
  /** 0 unless the client may send incremental requests. */
  id = 0
  private epoch = 0
  private usesTopicIds = false
  private readonly streams: StreamService
  private readonly topics = new Map<string, SessionTopic>()
  private size = 0
  private requests = 0
  private turns = 0

  private constructor(streams: StreamService) {
    this.streams = streams
    this.watch = streams.watch()
  }

  /** A client that logs in gets another service, and with it another session. */
  static of({ connection, service }: RequestContext): FetchSession {
    const earlier = sessions.get(connection)
    if (earlier?.streams === service.streams) return earlier
    const session = new FetchSession(service.streams)
    sessions.set(connection, session)
    const close = () => sessions.get(connection)?.watch.close()
    if (earlier !== undefined) earlier.watch.close()
    else if (connection.closedSignal.aborted) close()
    else connection.closedSignal.addEventListener('abort', close)
    return session
  }

  /** Starts the numbering of requests again. With `isWanted`, the client may continue with incremental ones. */
  restart(isWanted: boolean, usesTopicIds: boolean): void {
    this.id = isWanted ? randomInt(1, epochMax) : 0
    this.epoch = 1
    if (usesTopicIds !== this.usesTopicIds) this.retain(() => false)
    this.usesTopicIds = usesTopicIds
  }

  /** Accepts the next incremental request, or returns why it cannot. */
  advance(id: number, epoch: number, usesTopicIds: boolean) {
    if (id === 0 || id !== this.id) return 'FETCH_SESSION_ID_NOT_FOUND'
    if (epoch !== this.epoch) return 'INVALID_FETCH_SESSION_EPOCH'
    if (usesTopicIds !== this.usesTopicIds) return 'FETCH_SESSION_TOPIC_ID_ERROR'
    this.epoch = (epoch % epochMax) + 1
    return null
  }

  /** Adds and updates partitions, and with `isFull` removes all others. Returns their cursors in order, without repetitions. */
  async update(
    topics: readonly Listed<WantedPartition>[],
    isFull: boolean,
    context: RequestContext,
  ): Promise<FetchCursor[]> {
    const request = ++this.requests
    const listed: FetchCursor[] = []
    const added: FetchCursor[] = []
    for (const { name, topicId, partitions } of topics) {
      if (partitions.length === 0) continue
      const key = this.keyOf({ name, topicId })
      // The ID is copied, because it is a view of the request.
      const topic = this.topics.get(key) ?? { key, name, topicId: Buffer.from(topicId), cursors: new Map() }
      this.topics.set(key, topic)
      for (const { partition, fetchOffset, partitionMaxBytes } of partitions) {
        let cursor = topic.cursors.get(partition)
        if (cursor === undefined) {
          cursor = this.add(topic, partition)
          added.push(cursor)
        }
        if (cursor.listedIn === request) continue
        cursor.listedIn = request
        if (cursor.fetchOffset !== fetchOffset) this.active.add(cursor)
        cursor.fetchOffset = fetchOffset
        cursor.bytesMax = partitionMaxBytes
        if (isFull) cursor.turn = this.turns++
        listed.push(cursor)
      }
    }
    if (isFull && listed.length < this.size) this.retain(({ listedIn }) => listedIn === request)
    if (added.length > 0) await this.open(added, context)
    return listed
  }

  forget(topics: readonly Listed<number>[]): void {
    for (const topic of topics) {
      const cursors = this.topics.get(this.keyOf(topic))?.cursors
      for (const partition of topic.partitions) {
        const cursor = cursors?.get(partition)
        if (cursor !== undefined) this.remove(cursor)
      }
    }
  }

  get isEmpty(): boolean {
    return this.size === 0
  }

  fail(cursor: FetchCursor, error: unknown, context: RequestContext): void {
    // A rewind has replaced the cursor's stream and kept the topic's ID. The client's retry opens the new stream.
    const isRewound =
      hasCode(error, 'NO_SUCH_STREAM', 'STREAM_REMADE') &&
      knownTopicWithId(cursor.topic.topicId, context)?.origin !== undefined
    // A read changes nothing, and consumers treat REQUEST_TIMED_OUT as fatal.
    cursor.errorCode =
      isRewound || (hasCode(error) && error.kind === 'outcome_unknown')
        ? errorCodes.NOT_LEADER_OR_FOLLOWER
        : partitionFailure(error, this.usesTopicIds, context).errorCode
  }

  /** Called once the response is built. */
  responded(): void {
    for (const cursor of this.active) {
      const { watched, errorCode, batches } = cursor
      if (errorCode !== 0) {
        // The client still counts the partition as part of the session, so the client must start a new session.
        this.id = 0
        this.remove(cursor)
        continue
      }
      cursor.sentStart = watched!.start
      cursor.sentStable = watched!.stable
      cursor.sentEnd = watched!.end
      cursor.batches = null
      // A partition that has returned records goes last, so that it cannot starve the others.
      if (batches !== null) cursor.turn = this.turns++
      else if (cursor.fetchOffset === watched!.end && watched!.error === null) this.active.delete(cursor)
    }
  }

  private keyOf({ name, topicId }: NamedTopic): string {
    return this.usesTopicIds ? topicId.toString('latin1') : name
  }

  private add(topic: SessionTopic, partition: number): FetchCursor {
    const cursor: FetchCursor = {
      topic,
      partition,
      fetchOffset: -1,
      bytesMax: 0,
      turn: this.turns++,
      listedIn: 0,
      watched: null,
      sentStart: -1,
      sentStable: -1,
      sentEnd: -1,
      errorCode: 0,
      batches: null,
    }
    topic.cursors.set(partition, cursor)
    this.active.add(cursor)
    this.size++
    return cursor
  }

  private open(cursors: readonly FetchCursor[], context: RequestContext): Promise<unknown> {
    const resolve = topicResolver(this.usesTopicIds, context)
    return inParallel(cursors, partitionsAtOnceMax, async cursor => {
      try {
        const { stream, id } = await resolve(cursor.topic)
        const location = await this.streams.find(stream, cursor.partition, id)
        cursor.watched = this.watch.add(location, () => {
          this.active.add(cursor)
          this.onActive()
        })
      } catch (error) {
        this.fail(cursor, error, context)
      }
    })
  }

  private retain(isRetained: (cursor: FetchCursor) => boolean): void {
    for (const { cursors } of this.topics.values())
      for (const cursor of cursors.values()) if (!isRetained(cursor)) this.remove(cursor)
  }

  private remove(cursor: FetchCursor): void {
    const { topic, partition, watched } = cursor
    if (watched !== null) this.watch.delete(watched)
    this.active.delete(cursor)
    topic.cursors.delete(partition)
    if (topic.cursors.size === 0) this.topics.delete(topic.key)
    this.size--
  }
}
