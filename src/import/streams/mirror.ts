/** The source of `mirror`: selected streams, and no keys. It never deletes a stream, and stops at one that is recreated. */
import { hasCode, isTransient } from '../../errors.ts'
import { Stream, StreamsClient } from '../../gen/roundhouse/v1/streams.ts'
import { inParallel } from '../../lib/in-parallel.ts'
import type { ChangeSource, Changes, KeyReader, Subscription } from '../source.ts'
import type { Sides } from './ports.ts'
import { partitionsAtOnce, StreamMirror, type StreamOptions } from './stream-mirror.ts'

export interface MirrorOptions extends Sides, Pick<StreamOptions, 'skipGaps' | 'signal'> {
  isWanted(stream: string): boolean
  keysOf(signal: AbortSignal): KeyReader
}

/** The time for one partition in a round before the drain, so that a long backlog does not hold back the others. */
const turnMs = 1_000
/** The stream that represents a plain log. */
const plainLog = Stream.fromPartial({ name: 'default', partitions: 1 })

export class Mirror implements ChangeSource {
  readonly databases = []
  readonly streams = new Map<string, StreamMirror>()
  private readonly options: MirrorOptions

  constructor(options: MirrorOptions) {
    this.options = options
  }

  async subscribe(_: Changes, _position: string | null, signal: AbortSignal): Promise<Subscription> {
    await this.discover()
    return Object.assign(this.options.keysOf(signal), {
      sync: (isDraining: boolean) => this.sync(isDraining),
    })
  }

  private async sync(isDraining: boolean): Promise<null> {
    const listed = await this.discover()
    // The round fails only at its end, so that an unavailable partition does not stop the others.
    const failures: unknown[] = []
    const postpone = (error: unknown): [] => {
      if (!isTransient(error)) throw error
      failures.push(error)
      return []
    }
    const plans = await inParallel([...this.streams.values()], partitionsAtOnce, mirror =>
      mirror.plan(listed.get(mirror.name) ?? mirror.parts.length).catch(postpone),
    )
    await inParallel(plans.flat(), partitionsAtOnce, async ({ part, ranges }) => {
      await part.run(ranges, isDraining ? undefined : turnMs).catch(postpone)
    })
    if (failures.length > 0) throw failures[0]
    return null
  }

  /** Opens the streams that are new, and returns the numbers of partitions by name. */
  private async discover(): Promise<Map<string, number>> {
    const { source, isWanted, skipGaps, signal } = this.options
    const listed = await source
      .call('read', StreamsClient, streams => streams.list, {})
      // The request has no arguments, so this error means that the source does not know the method.
      .catch(error => (hasCode(error, 'INVALID_ARGUMENT') ? null : Promise.reject(error)))
    const streams = (listed?.streams ?? [plainLog]).filter(({ name }) => isWanted(name))
    for (const stream of streams.filter(({ name }) => !this.streams.has(name))) {
      const options = { skipGaps, signal, isPlainLog: listed === null }
      const mirror = await StreamMirror.open(stream, this.options, options)
      const { partitions } = mirror.copy
      if (partitions > stream.partitions)
        throw mirror.rejection(`it has ${partitions} partitions here but ${stream.partitions} at the source`)
      this.streams.set(stream.name, mirror)
    }
    const known = streams.filter(({ name, id }) => this.streams.get(name)!.id === id)
    return new Map(known.map(({ name, partitions }) => [name, partitions]))
  }
}
