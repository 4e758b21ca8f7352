/** The source of `mirror`: selected streams, and no keys. It never deletes a stream, so one that is recreated fails. */
import { isTransient, nullIf } from '../../../base/errors.ts'
import { Stream, StreamsClient } from '../../../base/gen/roundhouse/v1/streams.ts'
import { inParallel } from '../../../base/lib/in-parallel.ts'
import { Failures } from '../failures.ts'
import type { ChangeSource, Changes, KeyReader, Preview, Subscription } from '../source.ts'
import { checkStreams } from './checks.ts'
import { countsOf, distrust } from './partition-mirror.ts'
import type { Sides } from './ports.ts'
import { readerOf } from './reads.ts'
import { partitionsAtOnce, StreamMirror, type StreamOptions } from './stream-mirror.ts'

export interface MirrorOptions extends Sides, Pick<StreamOptions, 'skipGaps' | 'signal'> {
  isWanted(stream: string): boolean
  keysOf(signal: AbortSignal): KeyReader
  log(line: string): void
}

/** The time for one partition in a wave before the drain, so that a long backlog does not hold back the others. */
const turnMs = 1_000
const tombstonesText =
  'the source has removed tombstones before they were copied; delete the stream here, and restart the mirror'
/** The stream that represents a plain log. */
const plainLog = Stream.fromPartial({ name: 'default', partitions: 1 })

export class Mirror implements ChangeSource {
  readonly databases = []
  readonly streams = new Map<string, StreamMirror>()
  readonly failures: Failures
  /** The names of all streams of the source, or null until they are known. */
  available: readonly string[] | null = null
  preview: Preview | undefined
  private onCopied: Changes['copied'] = () => {}
  private isPlainLog = false
  /** The last wave has not ended normally. */
  private isInterrupted = false
  private readonly options: MirrorOptions

  constructor(options: MirrorOptions) {
    this.options = options
    this.failures = new Failures(options.log)
  }

  get parts() {
    return [...this.streams.values()].flatMap(({ parts }) => parts)
  }

  records() {
    return { ...countsOf(this.parts), compared: 0 }
  }

  remarks() {
    const waiting = this.parts.flatMap(({ name, heldBack }) =>
      heldBack === null ? [] : [`${name}: ${heldBack}`],
    )
    return { notes: [], failures: [...this.failures.remarks.failures, ...waiting] }
  }

  async subscribe(changes: Changes, _position: string | null, signal: AbortSignal): Promise<Subscription> {
    this.onCopied = changes.copied
    await (changes.isDryRun ? this.check(changes) : this.discover())
    const sync = async (isDraining: boolean) => (changes.isDryRun ? null : await this.sync(isDraining))
    return Object.assign(this.options.keysOf(signal), { sync })
  }

  /** Verifies the copies that exist, and reads the source. */
  private async check(changes: Changes): Promise<void> {
    const { source, target, isWanted: isCopied } = this.options
    const { failures } = this
    await this.discover(new Set((await readerOf(target).list()).map(({ name }) => name)))
    for (const mirror of this.streams.values())
      await failures.attempt(`stream ${mirror.name}`, () => mirror.verify())
    const from = { ...readerOf(source), groups: async () => new Map() }
    // A plain log does not report its range.
    const plain = {
      ...from,
      list: async () => [plainLog],
      describe: async () => ({ stream: plainLog, partitions: [] }),
    }
    this.preview = await checkStreams(
      { from: this.isPlainLog ? plain : from, target, failures, isCopied },
      changes,
    )
  }

  private async sync(isDraining: boolean): Promise<null> {
    if (this.isInterrupted) distrust(this.parts)
    this.isInterrupted = true
    this.failures.expire()
    const listed = await this.discover()
    // The wave fails only at its end, so that an unavailable partition does not stop the others.
    const temporary: unknown[] = []
    const attempt = <Result>({ name }: StreamMirror, work: () => Promise<Result>) =>
      this.failures.attempt(`stream ${name}`, work).catch(error => {
        if (!isTransient(error)) throw error
        temporary.push(error)
        return undefined
      })
    const plans = await inParallel([...this.streams.values()], partitionsAtOnce, async mirror => {
      const plan = () => mirror.plan(listed.get(mirror.name) ?? mirror.parts.length)
      return ((await attempt(mirror, plan)) ?? []).map(each => ({ ...each, mirror }))
    })
    await inParallel(plans.flat(), partitionsAtOnce, ({ mirror, part, ranges }) =>
      attempt(mirror, async () => {
        await part.run(ranges, isDraining ? undefined : turnMs)
        if (part.lacksTombstones) throw mirror.rejection(tombstonesText)
      }),
    )
    if (temporary.length > 0) throw temporary[0]
    this.isInterrupted = false
    const [first] = this.failures.current.values()
    // Nothing is left to copy.
    if (
      first &&
      this.available!.filter(this.options.isWanted).every(name => this.failures.current.has(`stream ${name}`))
    )
      throw first.error
    return null
  }

  /** Opens the streams that are new, and returns the numbers of partitions by name. */
  private async discover(only?: ReadonlySet<string>): Promise<Map<string, number>> {
    const { source, target, isWanted, skipGaps, signal } = this.options
    const listed = await source
      .call('read', StreamsClient, streams => streams.list, {})
      // The request has no arguments, so this error means that the source does not know the method.
      .catch(nullIf('INVALID_ARGUMENT'))
    const streams = (listed?.streams ?? [plainLog]).filter(({ name }) => isWanted(name))
    this.available = (listed?.streams ?? [plainLog]).map(({ name }) => name)
    const isPlainLog = listed === null
    this.isPlainLog = isPlainLog
    const options = { skipGaps, signal, onCopied: this.onCopied, isPlainLog, checksGaps: true }
    for (const stream of streams.filter(({ name }) => !this.streams.has(name) && (only?.has(name) ?? true)))
      await this.failures.attempt(`stream ${stream.name}`, async () => {
        const mirror = await StreamMirror.open(stream, { from: readerOf(source), target }, options)
        const { partitions } = mirror.copy
        if (partitions > stream.partitions)
          throw mirror.rejection(
            `it has ${partitions} partitions here but ${stream.partitions} at the source`,
          )
        this.streams.set(stream.name, mirror)
      })
    const known = streams.filter(({ name, id }) => this.streams.get(name)?.id === id)
    return new Map(known.map(({ name, partitions }) => [name, partitions]))
  }
}
