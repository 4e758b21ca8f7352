/** Follows selected streams with one open call per partition. It never deletes a stream, and stops at one that is recreated. */
import { setMaxListeners } from 'node:events'
import { hasCode, isTransient } from '../../errors.ts'
import { Stream, StreamsClient } from '../../gen/roundhouse/v1/streams.ts'
import { pause } from '../../lib/clock.ts'
import { type PartitionMirror, recreatedText } from './partition-mirror.ts'
import type { Sides } from './ports.ts'
import { StreamMirror, type StreamOptions } from './stream-mirror.ts'

export interface MirrorOptions extends Omit<StreamOptions, 'isPlainLog'> {
  readonly isWanted: (stream: string) => boolean
  /** The error for more than `partitionsMax` partitions. */
  readonly tooMany: Error
}

/** The most partitions that one mirror copies. They share one connection, on which a node accepts 1,000 concurrent calls. */
export const partitionsMax = 500
/** The interval at which the source is polled for new streams and partitions. */
const pollMs = 5_000

/** The stream that represents a plain log. */
const plainLog = Stream.fromPartial({ name: 'default', partitions: 1 })

export class Mirror {
  readonly streams = new Map<string, StreamMirror>()
  /** In the order in which they have started. */
  readonly parts: PartitionMirror[] = []
  private readonly sides: Sides
  private readonly options: MirrorOptions
  private readonly stop = new AbortController()
  private readonly signal: AbortSignal
  private readonly running: Promise<void>[] = []

  constructor(sides: Sides, options: MirrorOptions) {
    this.sides = sides
    this.options = options
    this.signal = AbortSignal.any([options.signal, this.stop.signal])
    // Each partition has one listener, and a stream can have many more partitions than the default limit of ten.
    setMaxListeners(0, this.signal)
  }

  /** Resolves when the signal aborts or, with `once`, when everything is copied. */
  async run(): Promise<void> {
    await this.pollUntilStopped().catch(error => this.stop.abort(error))
    await Promise.all(this.running)
    this.stop.signal.throwIfAborted()
  }

  private async pollUntilStopped(): Promise<void> {
    await this.poll()
    while (!this.options.once) {
      await pause(pollMs, this.signal)
      if (this.signal.aborted) return
      await this.poll().catch(error => {
        if (!isTransient(error)) throw error
      })
    }
  }

  private async poll(): Promise<void> {
    const { once, skipGaps, isWanted } = this.options
    const found = await this.streamsAtSource()
    const options = { once, skipGaps, isPlainLog: found === null, signal: this.signal }
    for (const stream of (found ?? [plainLog]).filter(({ name }) => isWanted(name))) {
      const mirror = this.streams.get(stream.name) ?? (await StreamMirror.open(stream, this.sides, options))
      const { partitions } = mirror.copy
      if (mirror.id !== stream.id) throw mirror.rejection(recreatedText)
      if (mirror.parts.length === 0 && partitions > stream.partitions)
        throw mirror.rejection(`it has ${partitions} partitions here but ${stream.partitions} at the source`)
      this.streams.set(stream.name, mirror)
      await mirror.extend(stream.partitions, part => this.start(part))
    }
  }

  /** Returns null if the source is a plain log without streams. */
  private async streamsAtSource(): Promise<readonly Stream[] | null> {
    try {
      return (await this.sides.source.call('read', StreamsClient, streams => streams.list, {})).streams
    } catch (error) {
      // The request has no arguments, so this error means that the source does not know the method.
      if (hasCode(error, 'INVALID_ARGUMENT')) return null
      throw error
    }
  }

  private start(part: PartitionMirror): void {
    if (this.parts.length >= partitionsMax) throw this.options.tooMany
    this.parts.push(part)
    this.running.push(part.run().catch(error => this.stop.abort(error)))
  }
}
