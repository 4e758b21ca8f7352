import { invalid, isError, isTransient } from '../../base/errors.ts'
import {
  type WatchChange,
  WatchChange_Kind,
  WatchService as WatchContract,
  type WatchCursor,
  type WatchRequest,
  WatchResponse,
} from '../../base/gen/roundhouse/v1/watch.ts'
import { fromLatin1 } from '../../base/lib/bytes.ts'
import { type TurnBudget, turnBudgetOf } from '../../base/lib/turn-budget.ts'
import { encodeMessage, toSafeInteger } from '../../base/net/grpc/proto-io.ts'
import type { Service } from '../../cluster/node/service.ts'
import type { OpenWatch, WatchOptions, WatchResult } from '../../cluster/node/watch/ports.ts'
import type { Handlers } from './call.ts'
import { rawMethods } from './method.ts'
import { aheadBytesMax, PacedWriter } from './paced-writer.ts'
import type { Serving } from './serving.ts'

export const watchMethods = rawMethods(WatchContract)

export const watchStreamLimits = {
  /** The approximate size limit of a message. A longer entry is split over several. */
  messageBytes: 512 * 1024,
  /** The most changes in a message, so that encoding it takes one increment. */
  messageChanges: 512,
  progressMs: 10_000,
  progressMsMin: 100,
  progressMsMax: 600_000,
  /** A client that asks for progress more often than this is waiting for its cursor. */
  promptBelowMs: 1_000,
} as const

/** The approximate encoded size of a change without its key and value. */
const changeBytes = 48
const kinds = {
  set: WatchChange_Kind.SET,
  delete: WatchChange_Kind.DELETE,
  expire: WatchChange_Kind.EXPIRE,
} as const

type Changes = Extract<WatchResult, { readonly kind: 'changes' }>

export function watchHandlers(serving: Serving): Handlers<typeof watchMethods> {
  const budget = turnBudgetOf(serving.options.clock)
  return {
    watch: serving.streaming(async (message, call, signal) => {
      const progressMs = progressOf(message)
      const writer = new PacedWriter(call, true)
      const watch = await open(call.principal.service, message, signal, () => writer.isWaiting)
      if (signal.aborted) return watch.close()
      signal.addEventListener('abort', () => watch.close())
      await new Watching(watch, writer, budget, signal, message.values, progressMs).run()
    }),
  }
}

/** Sends changes as messages until the call ends. */
class Watching {
  private readonly watch: OpenWatch
  private readonly writer: PacedWriter
  private readonly budget: TurnBudget
  private readonly signal: AbortSignal
  private readonly hasValues: boolean
  private readonly progressMs: number
  /** The cursor as the client knows it. */
  private readonly sentCursor = new Map<number, number>()

  constructor(
    watch: OpenWatch,
    writer: PacedWriter,
    budget: TurnBudget,
    signal: AbortSignal,
    hasValues: boolean,
    progressMs: number,
  ) {
    this.watch = watch
    this.writer = writer
    this.budget = budget
    this.signal = signal
    this.hasValues = hasValues
    this.progressMs = progressMs
  }

  /** Throws the error that ends the watch. */
  async run(): Promise<void> {
    const { watch, signal } = this
    await this.write({ $case: 'created', value: this.unsentPositions(watch.cursor) })
    let dueMs = performance.now() + this.progressMs
    try {
      while (!signal.aborted) {
        const update = await watch.next(this.messageBytes, Math.max(0, dueMs - performance.now()))
        if (signal.aborted) return
        if (update.kind === 'changes') await this.send(update)
        else if (update.mark !== undefined) {
          if (update.mark === 'loading') this.sentCursor.clear()
          await this.write({ $case: update.mark, value: true })
        }
        // After a doubling or a load, the cursor has shards that the client does not know. A progress message sends them at once, before
        // any change names one of them.
        if (update.kind === 'idle' && (update.isCursorDue || watch.cursor.size > this.sentCursor.size))
          dueMs = 0
        if (performance.now() < dueMs) continue
        dueMs = performance.now() + this.progressMs
        await this.write({ $case: 'progress', value: this.unsentPositions(watch.cursor) })
      }
    } catch (error) {
      const isCompacted = isError(error, 'COMPACTED')
      if ((isCompacted || isTransient(error)) && !signal.aborted) {
        const value = this.unsentPositions(watch.cursor, isCompacted)
        await this.write({ $case: isCompacted ? 'compacted' : 'progress', value })
        // The status that follows must not overtake the message.
        await this.writer.flushed()
      }
      throw error
    }
  }

  private get messageBytes(): number {
    return Math.min(watchStreamLimits.messageBytes, this.writer.bytesMax)
  }

  private async send({ shard, changes, position, isInitial }: Changes): Promise<void> {
    const hasCursor = this.sentCursor.size > 0
    const placeOf = (index: number) => BigInt(hasCursor ? index : 0)
    let part: WatchChange[] = []
    let bytes = 0
    for (const [i, { index, number, kind, key, type, timeMs, value }] of changes.entries()) {
      const isSent = this.hasValues && value !== null
      part.push({
        index: BigInt(index),
        number,
        kind: kinds[kind],
        key: fromLatin1(key) as Buffer,
        type,
        timestampMs: BigInt(timeMs),
        value: isSent ? (value as Buffer) : undefined,
        valueOmitted: (!isSent && kind === 'set' && type === 'string') || undefined,
      })
      bytes += changeBytes + key.length + (isSent ? value.length : 0)
      const next = changes[i + 1]
      const isFull = bytes >= this.messageBytes || part.length >= watchStreamLimits.messageChanges
      if (next === undefined || !isFull) continue
      const isPartial = next.index === index && isInitial !== true
      await this.write({
        $case: 'changes',
        value: {
          shard,
          changes: part,
          place: placeOf(isPartial ? index - 1 : index),
          isCut: isPartial,
          isInitial,
        },
      })
      await this.budget.pause('sending changes to a watch')
      if (this.signal.aborted) return
      part = []
      bytes = 0
    }
    if (hasCursor) this.sentCursor.set(shard, position)
    await this.write({
      $case: 'changes',
      value: { shard, changes: part, place: placeOf(position), isCut: false, isInitial },
    })
  }

  /** Waits while the client does not read. */
  private async write(update: NonNullable<WatchResponse['news']>): Promise<void> {
    const message = encodeMessage(WatchResponse, { news: update })
    // Only a value from a shard makes a message this large. The message counts as a reply, so it delays the reads of other watches until it
    // has been sent.
    await this.writer.write(message, message.length > aheadBytesMax ? 'reply' : 'own')
  }

  /** Returns the positions that the client has not been sent yet, or all of them if `isWhole`. */
  private unsentPositions(cursor: ReadonlyMap<number, number>, isWhole = false): WatchCursor {
    const positions = new Map<number, bigint>()
    for (const [shard, position] of cursor) {
      if (!isWhole && this.sentCursor.get(shard) === position) continue
      this.sentCursor.set(shard, position)
      positions.set(shard, BigInt(position))
    }
    return { places: Object.fromEntries(positions) }
  }
}

function progressOf({ progressMs }: WatchRequest): number {
  const { progressMs: byDefault, progressMsMin: min, progressMsMax: max } = watchStreamLimits
  if (progressMs === 0) return byDefault
  if (progressMs >= min && progressMs <= max) return progressMs
  throw invalid(`progress_ms ${progressMs}`, `${min} to ${max}, or 0 for ${byDefault}`)
}

const everywhere = ['BOX', '-90', '-180', '90', '180'].map(word => Buffer.from(word))

function open(
  service: Service,
  message: WatchRequest,
  signal: AbortSignal,
  isBlocked: () => boolean,
): Promise<OpenWatch> {
  const { target, area } = message
  const requested = optionsOf(message)
  const isPrompt = progressOf(message) < watchStreamLimits.promptBelowMs
  const initial = message.initial === true ? { hasValues: message.values } : undefined
  if (target?.$case !== 'things')
    return service.watches.open({
      ...requested,
      ...(initial && { initial }),
      database: message.database,
      isPrompt,
      isBlocked,
      signal,
    })
  if (initial !== undefined) throw invalid('initial in a geo watch', 'it only for a key or a prefix')
  if (typeof requested.from === 'number') throw invalid('geo watch', 'a cursor')
  return service.geoWatches.open({
    namespace: target.value,
    area: area.length === 0 ? everywhere : area,
    from: requested.from,
    isPrompt,
    isBlocked,
    signal,
  })
}

function optionsOf({ target, cursor, revision }: WatchRequest): Omit<WatchOptions, 'signal'> {
  const positions = Object.entries(cursor)
  if (revision !== undefined && positions.length > 0) throw invalid('watch', 'a cursor or a revision')
  const from =
    revision !== undefined
      ? toSafeInteger(revision, 'revision')
      : positions.length === 0
        ? null
        : new Map(positions.map(([shard, position]) => [Number(shard), toSafeInteger(position, 'cursor')]))
  if (target?.$case === 'key') return { key: target.value, prefix: null, from }
  return { key: null, prefix: target?.$case === 'prefix' ? target.value : null, from }
}
