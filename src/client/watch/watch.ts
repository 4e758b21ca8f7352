/**
 * A watch is an async iterable of changes that survives node failures. An interrupted call resumes from its cursor at
 * another node, so no change is missed or repeated. If no node retains the changes after the cursor, the watch throws
 * CompactedError. It reads only as fast as the caller iterates.
 *
 * The cursor for a CompactedError arrives in the call's last message, before the status. grpc-js reports an error status immediately and
 * drops unread messages, so a slow consumer can lose that message. The cursor then comes from a new watch. That is safe because the
 * consumer rereads all keys after it receives the cursor.
 */

import type { ServiceError } from '@grpc/grpc-js'
import { isValueOmitted } from '../../base/api/json/change.ts'
import { parseCursor, type WatchCursor } from '../../base/api/watch-cursor.ts'
import { WatchClient, WatchRequest, type WatchResponse } from '../../base/gen/roundhouse/v1/watch.ts'
import { Pause } from '../../base/lib/clock.ts'
import type { Decode } from '../commands/reply.ts'
import type { Input } from '../commands/table.ts'
import { aborted, rejectionOf } from '../core/call.ts'
import { CallError } from '../core/call-error.ts'
import { publishRetry } from '../core/diagnostics.ts'
import type { Engine } from '../core/engine.ts'
import { brokenOff, type Failure, statusFailure } from '../core/failure.ts'
import type { NodeLink } from '../core/node-link.ts'
import { any, flag } from '../core/options.ts'
import { resumeAttempts } from '../core/resume.ts'
import { type ChangeKind, compactedText, type ReceivedChange, WatchState } from './state.ts'

export interface WatchOptions {
  /**
   * Where to start: the cursor of an earlier watch, as an object or a string, or for a single key a revision. By
   * default the watch starts after all writes that were acknowledged before it is ready.
   */
  readonly from?: WatchCursor | string | number | undefined
  /**
   * Starts with the existing keys, unless `from` is given. If such a watch falls too far behind, it loads the keys again instead of
   * throwing CompactedError. See `InitialEvent`.
   */
  readonly initial?: boolean | undefined
  /** `false` omits the values from the changes, which saves bandwidth. */
  readonly values?: boolean | undefined
  readonly signal?: AbortSignal | undefined
}

export const watchOptions = {
  key: any<Input>(),
  prefix: any<Input>(),
  from: any<WatchCursor | string | number>(),
  initial: flag,
  values: flag,
  signal: any<AbortSignal>(),
}

/** One key, or all keys with a prefix. An empty prefix matches every key. */
export type WatchTarget =
  | { readonly key: Input; readonly prefix?: never }
  | { readonly prefix: Input; readonly key?: never }

export interface WatchEvent<Data> {
  /** `expire` means that the key's time to live ended. */
  readonly kind: ChangeKind
  readonly key: Data
  /** The current or last type of the key: string, hash, list, set, zset or stream. */
  readonly type: string
  /** The new value of a string. It is null if there is none, and if it is omitted. */
  readonly value: Data | null
  /**
   * True if the key is a string, but its value was not requested, exceeds 64 KiB, or is no longer in the history. With `initial`, the node
   * omits a value only if it has already been replaced, so another change of the key follows.
   */
  readonly isValueOmitted?: true
  /** The key's revision after this change. All changes of one entry (MSET, an atomic batch) have the same revision. */
  readonly revision: number
  /** The position within the entry, starting at 0. */
  readonly number: number
  readonly shard: number
  /** Unix milliseconds on the shard's clock. */
  readonly timestampMs: number
}

/**
 * An event of a watch with `initial`. On `loading`, discard all keys that you have. An `existing` event follows for each key, in byte
 * order, and then `loaded`. In between, the watch also delivers the changes of keys that it has already delivered.
 */
export type InitialEvent<Data> =
  | { readonly kind: 'loading' }
  | { readonly kind: 'loaded' }
  | ({ readonly kind: 'existing' } & Pick<
      WatchEvent<Data>,
      'key' | 'type' | 'value' | 'isValueOmitted' | 'revision'
    >)
  | WatchEvent<Data>

/** A change, the start or end of a load, or null for progress without a change. */
type Received = ReceivedChange | 'loading' | 'loaded' | null

/** The changes after the watch's cursor are no longer retained. Read the keys again, and watch from `cursor`. */
export class CompactedError extends CallError {
  readonly cursor: WatchCursor

  constructor(message: string, cursor: WatchCursor) {
    super({ code: 'COMPACTED', message, outcome: 'refused', command: 'WATCH' })
    this.name = 'CompactedError'
    this.cursor = cursor
  }
}

/** The requested interval of progress messages. A node that is silent for three intervals counts as down. */
const progressMs = 5_000
const silenceMsMax = 3 * progressMs

export interface WatcherOptions<Data> {
  readonly engine: Engine
  readonly key: Buffer | null
  readonly prefix: Buffer | null
  /** Watches the geo objects of a namespace instead of keys. `area` holds the arguments of GEO.WITHIN. */
  readonly geo?: { readonly namespace: Buffer; readonly area: readonly Buffer[] }
  readonly from: WatchCursor | number | null
  readonly hasValues: boolean
  readonly isInitial?: boolean
  /** The time limit for the watch to become ready for the first time. */
  readonly timeoutMs: number
  /** How often an idle watch advances its cursor. It must not exceed the default. */
  readonly progressMs?: number
  readonly signal: AbortSignal | null
  readonly decode: Decode<Data>
}

export class Watcher<Data, Event extends InitialEvent<Data> = WatchEvent<Data>>
  implements AsyncIterable<Event>
{
  private readonly options: WatcherOptions<Data>
  private state: WatchState
  /** A COMPACTED failure whose cursor message was lost. A new watch is started to obtain a cursor. */
  private overtaken: Failure | null = null
  /** True once a node has started the watch. */
  private isReady = false
  private positions: WatchCursor
  private readonly changes: AsyncGenerator<Received, void, void>
  private first: Promise<unknown> | null = null
  private isIterated = false
  private isClosed = false
  private isOver = false
  private readonly idle = new Pause()
  private readonly onAbort = () => this.idle.wake()

  /** Use `Client.watch` to create a watch. */
  constructor(options: WatcherOptions<Data>) {
    this.options = options
    this.state = new WatchState(typeof options.from === 'number' ? null : options.from)
    this.positions = this.state.cursor
    this.changes = this.receive()
  }

  /**
   * Resolves when a node has started the watch; every write acknowledged after that is delivered. Rejects if that does
   * not happen within the client's timeout. Iterating also waits for it.
   */
  async ready(): Promise<void> {
    this.first ??= this.changes.next()
    await this.first
  }

  /**
   * The position after the events delivered so far. If one write has several changes, the cursor moves past it only when all of them have
   * been delivered. The cursor is empty from `loading` until shortly after `loaded`.
   */
  get cursor(): WatchCursor {
    return this.positions
  }

  async *[Symbol.asyncIterator](): AsyncGenerator<Event, void, void> {
    if (this.isIterated)
      throw new TypeError('a watch can be iterated only once; create another one from its cursor')
    this.isIterated = true
    try {
      await this.ready()
      for (;;) {
        const { value: change, done } = await this.changes.next()
        if (done === true) return
        if (change === null) continue
        yield (typeof change === 'string' ? { kind: change } : this.deliver(change)) as Event
      }
    } finally {
      this.close()
    }
  }

  private deliver(change: ReceivedChange): InitialEvent<Data> {
    const { shard, position, index, key, value, kind, type, number, timestampMs } = change
    if (position !== null) this.positions = { ...this.positions, [shard]: position }
    const { decode } = this.options
    const facts = {
      type,
      revision: index,
      key: decode(key),
      value: value === null ? null : decode(value),
      ...(isValueOmitted(change) ? { isValueOmitted: true as const } : {}),
    }
    return change.isInitial ? { kind: 'existing', ...facts } : { kind, number, shard, timestampMs, ...facts }
  }

  /** Ends the iteration after the events that were already delivered. */
  close(): void {
    if (this.isClosed) return
    this.isClosed = true
    this.idle.wake()
    // If no caller is waiting on the generator, it would otherwise never run its cleanup.
    if (!this.isOver) this.changes.return().catch(() => {})
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.close()
  }

  /** Yields the changes from one node after another. */
  private async *receive(): AsyncGenerator<Received, void, void> {
    const { engine, key, timeoutMs, signal } = this.options
    const deadlineMs = performance.now() + timeoutMs
    const isOpen = engine.watching(this)
    if (!isOpen) throw rejectionOf('WATCH', 'CLOSED', 'the client is closed')
    signal?.addEventListener('abort', this.onAbort)
    const isClosed = () => this.isClosed || signal?.aborted === true
    try {
      for await (const { link } of resumeAttempts(engine.nodes, {
        key,
        isClosed,
        pause: ms => this.idle.wait(ms),
      })) {
        if (isClosed()) break
        const failure = link === null ? engine.nodes.noConnection : yield* this.attempt(link)
        this.isReady ||= this.state.isCreated
        if (isClosed()) break
        // This also covers a call interrupted between the message and its status: there is a gap before the new cursor.
        if (this.state.isCompacted || failure === this.overtaken) {
          this.positions = this.state.cursor
          throw new CompactedError(
            failure.code === 'COMPACTED' ? failure.text : compactedText,
            this.positions,
          )
        }
        if (failure.code === 'COMPACTED') {
          this.overtaken = failure
          this.state = new WatchState(null)
        } else {
          const isLate = !this.isReady && performance.now() >= deadlineMs
          if (failure.retry === 'never' || isLate) throw rejectionOf('WATCH', failure.code, failure.text)
        }
        publishRetry('WATCH', link?.address ?? null, failure)
      }
      if (signal?.aborted) throw aborted('WATCH', signal)
    } finally {
      this.isOver = true
      signal?.removeEventListener('abort', this.onAbort)
      engine.unwatch(this)
    }
  }

  /** Makes one call to one node and returns why it ended. */
  private async *attempt(link: NodeLink): AsyncGenerator<Received, Failure, void> {
    const request = this.request()
    // A node of an earlier release ignores `initial`, and would make the keys look absent.
    const mustLoad =
      request.initial && request.revision === undefined && Object.keys(request.cursor).length === 0
    const call = link.open(WatchClient, each => each.watch, request)
    let error: ServiceError | null = null
    call.on('error', (thrown: ServiceError) => {
      error = thrown
      this.idle.wake()
    })
    call.on('readable', () => this.idle.wake())
    call.on('end', () => this.idle.wake())
    let lastContactMs = performance.now()
    try {
      for (;;) {
        if (this.isClosed || this.options.signal?.aborted)
          return brokenOff(link.address, 'the watch was closed')
        const message = call.read() as WatchResponse | null
        if (message !== null) {
          lastContactMs = performance.now()
          const news = message.news?.$case
          const changes = this.state.take(message)
          if (news === 'created' && mustLoad && Object.keys(this.state.cursor).length > 0)
            throw rejectionOf(
              'WATCH',
              'LEVEL_TOO_LOW',
              `${link.address} is too old to start a watch with the existing keys`,
            )
          if (this.overtaken !== null) {
            if (this.state.isCreated) return this.overtaken
            continue
          }
          if (changes.length === 0 && !this.state.isCompacted) {
            // All earlier changes have been delivered.
            this.positions = this.state.cursor
            yield news === 'loading' || news === 'loaded' ? news : null
          }
          yield* changes
          // Time spent in the consumer does not count as silence of the node.
          lastContactMs = performance.now()
          continue
        }
        if (error !== null) return statusFailure(error, link.address)
        if (call.readableEnded) return brokenOff(link.address, 'the node ended the watch')
        const leftMs = lastContactMs + silenceMsMax - performance.now()
        if (leftMs <= 0) {
          link.timedOut(lastContactMs)
          return brokenOff(link.address, 'the node stopped responding')
        }
        await this.idle.wait(leftMs)
      }
    } finally {
      this.state.broken()
      // Cancel outside the connection's callbacks; see `CommandStream.cancel`.
      setImmediate(() => call.cancel())
    }
  }

  private request(): WatchRequest {
    const { key, prefix, geo, from, hasValues } = this.options
    const isResumed = this.isReady || this.overtaken !== null || typeof from !== 'number'
    const keys =
      key !== null
        ? ({ $case: 'key', value: key } as const)
        : ({ $case: 'prefix', value: prefix ?? Buffer.alloc(0) } as const)
    return WatchRequest.fromPartial({
      target: geo === undefined ? keys : { $case: 'things', value: geo.namespace },
      area: [...(geo?.area ?? [])],
      ...(isResumed ? { cursor: this.state.requested } : { revision: BigInt(from as number) }),
      values: hasValues,
      initial: this.options.isInitial || undefined,
      database: this.options.engine.database,
      progressMs: this.options.progressMs ?? progressMs,
    })
  }
}

/** Throws TypeError. */
export function positionOf(
  from: WatchCursor | string | number | undefined,
  isKey: boolean,
): WatchCursor | number | null {
  if (from === undefined) return null
  const cursor = typeof from === 'string' ? parseCursor(from) : from
  const isIndex = (each: unknown) => Number.isSafeInteger(each) && (each as number) >= 0
  if (
    typeof cursor === 'number'
      ? isKey && isIndex(cursor)
      : cursor !== null && Object.values(cursor).every(isIndex)
  )
    return cursor
  throw new TypeError(
    `from: expected the cursor of a watch${isKey ? ' or a revision of the key' : ''}, got ${JSON.stringify(from)}`,
  )
}
