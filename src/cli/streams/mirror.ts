/**
 * `mirror`: copies streams from another cluster with the same offsets and timestamps, and follows them as they grow.
 * mirror-partition.ts explains why each record is copied exactly once.
 */

import { setMaxListeners } from 'node:events'
import { compressionField } from '../../api/streams/compression.ts'
import { parsePartitioner, partitionerField } from '../../api/streams/partitioner.ts'
import { authorizationOf } from '../../client/core/tls.ts'
import { Glob } from '../../commands/shared/glob.ts'
import { hasCode, isTransient, RemoteError, RoundhouseError } from '../../errors.ts'
import { type Stream, StreamsClient } from '../../gen/roundhouse/v1/streams.ts'
import { fromUtf8, toLatin1 } from '../../lib/bytes.ts'
import { pause } from '../../lib/clock.ts'
import { bytesText } from '../../lib/units.ts'
import { connectionOptions, delayedSignal, Nodes, outputOption, parseNodes } from '../core/connection.ts'
import { countText, printJson } from '../core/print.ts'
import { ProgressBar } from '../core/progress.ts'
import { exitCodes, type Input, type Shell, type Subcommand, UsageError } from '../core/shell.ts'
import { sourceTlsOf, sourceTlsOptionSpecs } from '../core/tls.ts'
import { PartitionMirror, type RangesOfBoth, recreatedText } from './mirror-partition.ts'
import { StreamRanges } from './stream-ranges.ts'

/** The most partitions that one mirror copies. They share one connection, on which a node accepts 1,000 concurrent calls. */
const partitionsMax = 500
/** The interval at which the source is polled for new streams and partitions. */
const pollMs = 5_000
const verifiedPollMs = 50
const progressMs = 500
const endingMsMax = 3_000

export const mirrorSubcommand: Subcommand = {
  path: ['mirror'],
  summary: 'Copy streams from another cluster, and follow them',
  group: 'streams',
  isWrite: true,
  options: {
    from: {
      kind: 'list',
      describe: 'Nodes of the other cluster: host:port,host:port',
      elsewhere: ['source', 'src'],
    },
    streams: {
      kind: 'list',
      describe: "Which streams, by name or pattern such as 'orders*'",
      fallback: '*',
      elsewhere: ['stream', 'topics', 'pattern'],
    },
    once: {
      kind: 'boolean',
      describe: 'Exit after copying the current records, instead of following until Ctrl-C',
      elsewhere: ['no-follow'],
    },
    'skip-gaps': {
      kind: 'boolean',
      describe:
        'If the source deleted records before they were copied, discard the copy and continue after the gap',
    },
    ...sourceTlsOptionSpecs,
    ...outputOption,
    ...connectionOptions,
  },
  examples: [
    ["mirror --from 10.0.0.5:8080 --streams 'orders*'", 'runs until Ctrl-C, and resumes when started again'],
    ['mirror --from old-log:8400 --streams default --once', 'copies the log of a Proglog server'],
  ],
  notes:
    'Streams are created with the same partitions and retention, and only mirrors may write to them. Sessions, consumer\n' +
    'groups and their offsets are not copied. To log in to the other cluster, set ROUNDHOUSE_FROM_USER and\n' +
    'ROUNDHOUSE_FROM_PASSWORD.',
  run: async (input, shell) => {
    const { from } = input.options
    if (from === undefined) throw new UsageError(['--from is missing: nodes of the cluster to copy from'])
    // Pending calls get some time to finish after an interrupt.
    const target = Nodes.from(input, { ...shell, signal: delayedSignal(shell.signal, endingMsMax) })
    const source = new Nodes(
      parseNodes([from].flat().join(','), '--from'),
      target.timeoutMs,
      shell.signal,
      sourceTlsOf(input),
      // The other cluster has its own users, and must not receive this cluster's password.
      authorizationOf({}, shell.env.ROUNDHOUSE_FROM_USER, shell.env.ROUNDHOUSE_FROM_PASSWORD),
    )
    try {
      return await new Mirror(input, shell, source, target).run()
    } finally {
      source.close()
      target.close()
    }
  },
}

interface Mirrored {
  /** The ID at the source. A recreated stream has a different one. */
  readonly id: bigint
  readonly ranges: RangesOfBoth
  /** The partitions that have started, in order. */
  readonly parts: PartitionMirror[]
  /** Whether the copy is compacted. */
  isCompacted: boolean
}

class Mirror {
  private readonly input: Input
  private readonly shell: Shell
  private readonly source: Nodes
  private readonly target: Nodes
  private readonly wanted: readonly Glob[]
  private readonly once: boolean
  private readonly stop = new AbortController()
  /** By `stream/partition`. */
  private readonly parts = new Map<string, PartitionMirror>()
  private readonly streams = new Map<string, Mirrored>()
  private readonly running = new Set<Promise<void>>()
  private failure: unknown = null

  constructor(input: Input, shell: Shell, source: Nodes, target: Nodes) {
    this.input = input
    this.shell = shell
    this.source = source
    this.target = target
    const patterns = [input.options.streams ?? '*'].flat().flatMap(each => String(each).split(','))
    this.wanted = patterns.map(each => new Glob(toLatin1(fromUtf8(each))))
    this.once = input.options.once === true
    // Each partition has one listener, and a stream can have many more partitions than the default limit of ten.
    setMaxListeners(0, this.stop.signal)
  }

  async run(): Promise<number> {
    const startedMs = Date.now()
    const progress = new ProgressBar(this.shell.stderr, 'mirror', 'records')
    const timer = setInterval(() => this.show(progress, startedMs), progressMs)
    const onAbort = () => this.stop.abort()
    this.shell.signal.addEventListener('abort', onAbort, { once: true })
    try {
      await this.poll()
      if (this.parts.size === 0 && this.once)
        throw new RoundhouseError('NO_SUCH_STREAM', {
          stream: `${[this.input.options.streams ?? '*'].flat().join(', ')} (at the source)`,
        })
      if (this.once) await Promise.all(this.running)
      else await this.pollUntilStopped()
      await Promise.all(this.running)
      if (this.failure !== null) throw this.failure
      this.show(progress, startedMs)
    } finally {
      clearInterval(timer)
      this.stop.abort()
      this.shell.signal.removeEventListener('abort', onAbort)
      progress.stop()
      await Promise.allSettled(this.running)
    }
    this.report()
    return exitCodes.done
  }

  /** Polls the source for new streams until the mirror stops or fails. */
  private async pollUntilStopped(): Promise<void> {
    while (!this.stop.signal.aborted) {
      await pause(pollMs, this.stop.signal)
      if (this.stop.signal.aborted) return
      try {
        await this.poll()
      } catch (error) {
        if (!isTransient(error)) throw error
      }
    }
  }

  private async poll(): Promise<void> {
    const found = await this.streamsAtSource()
    const isPlainLog = found === null
    for (const stream of found ?? [plainLog]) {
      if (!this.wanted.some(glob => glob.matches(toLatin1(fromUtf8(stream.name))))) continue
      const { name, id } = stream
      const startUpTo = (count: number, mirrored: Mirrored) => {
        while (mirrored.parts.length < count) this.start(name, mirrored, isPlainLog)
      }
      let mirrored = this.streams.get(name)
      if (mirrored === undefined) {
        const existing = await this.create(stream)
        const ranges = {
          source: new StreamRanges(this.source, name),
          target: new StreamRanges(this.target, name),
        }
        mirrored = {
          id,
          ranges,
          parts: [],
          isCompacted: !isPlainLog && existing.compactAfterMs !== undefined,
        }
        this.streams.set(name, mirrored)
        startUpTo(existing.partitions, mirrored)
      }
      if (mirrored.id !== id) throw new RoundhouseError('MIRROR', { partition: name, why: recreatedText })
      if (mirrored.parts.length < stream.partitions && (await this.extend(stream, mirrored)))
        startUpTo(stream.partitions, mirrored)
    }
  }

  /** Returns null if the source is a plain log without streams. */
  private async streamsAtSource(): Promise<readonly Stream[] | null> {
    try {
      return (await this.source.call('read', StreamsClient, streams => streams.list, {})).streams
    } catch (error) {
      // The request has no arguments, so this error means that the source does not know the method.
      if (error instanceof RemoteError && error.code === 'INVALID_ARGUMENT') return null
      throw error
    }
  }

  /** Returns the copy, which may have existed before. */
  private async create(source: Stream): Promise<Stream> {
    const request = {
      name: source.name,
      partitions: source.partitions,
      ifMissing: true,
      ...(source.retentionMs === undefined ? {} : { retentionMs: source.retentionMs }),
      ...(source.retentionBytes === undefined ? {} : { retentionBytes: source.retentionBytes }),
      ...(source.compactAfterMs === undefined ? {} : { compactAfterMs: source.compactAfterMs }),
      ...partitionerField(source.partitioner),
      ...compressionField(source.compression),
    }
    const create = (kafkaConfigs: Stream['kafkaConfigs']) =>
      this.target.call('write', StreamsClient, streams => streams.create, { ...request, kafkaConfigs })
    const { stream } = await create(source.kafkaConfigs).catch(error => {
      // The records matter more than the configs, which a cluster below feature level 6 cannot store.
      if (hasCode(error, 'LEVEL_TOO_LOW')) return create({})
      throw error
    })
    if (stream !== undefined && stream.partitions > source.partitions)
      throw new RoundhouseError('MIRROR', {
        partition: source.name,
        why: `it has ${stream.partitions} partitions here but ${source.partitions} at the source`,
      })
    const atTarget = parsePartitioner(stream?.partitioner)
    const atSource = parsePartitioner(source.partitioner)
    if (stream !== undefined && source.partitions > 1 && atTarget !== atSource)
      throw new RoundhouseError('MIRROR', {
        partition: source.name,
        why: `its partitioner is ${atTarget} here but ${atSource} at the source`,
      })
    return stream ?? source
  }

  /** Runs before each append, because the copy must not compact records that the source keeps. */
  private async followCompaction(name: string, mirrored: Mirrored): Promise<void> {
    if (!mirrored.isCompacted) return
    const { stream: source } = await mirrored.ranges.source.all()
    if (source?.id !== mirrored.id || source.compactAfterMs !== undefined) return
    const request = { name, compactAfterMs: 0n }
    const { stream } = await this.target.call('write', StreamsClient, streams => streams.change, request)
    if (stream?.compactAfterMs !== undefined)
      throw new RoundhouseError('MIRROR', {
        partition: name,
        why: 'it is compacted here but not at the source; set its cleanup.policy to delete, and restart the mirror',
      })
    mirrored.isCompacted = false
  }

  /** Partitions cannot be removed again, so the copy gains some only after it has proved to be a copy. */
  private async extend({ name, partitions }: Stream, { parts }: Mirrored): Promise<boolean> {
    const { signal } = this.stop
    while (!signal.aborted && !parts.every(({ isVerified }) => isVerified))
      await pause(verifiedPollMs, signal)
    if (signal.aborted) return false
    const { stream } = await this.target.call('write', StreamsClient, streams => streams.change, {
      name,
      partitions,
    })
    if (stream?.partitions === partitions) return true
    throw new RoundhouseError('MIRROR', {
      partition: name,
      why: `it has ${partitions} partitions at the source, and the release of this cluster cannot add any`,
    })
  }

  /** Starts the stream's next partition. */
  private start(stream: string, mirrored: Mirrored, isPlainLog: boolean): void {
    const { id, ranges, parts } = mirrored
    const partition = parts.length
    if (this.parts.size >= partitionsMax)
      throw new UsageError([
        `more than ${partitionsMax} partitions: choose some of the streams with --streams`,
      ])
    const skipGaps = this.input.options['skip-gaps'] === true
    const beforeAppend = () => this.followCompaction(stream, mirrored)
    const options = { stream, streamId: id, partition, once: this.once, skipGaps, isPlainLog, beforeAppend }
    const mirror = new PartitionMirror(options, this.source, this.target, ranges, this.stop.signal)
    parts.push(mirror)
    this.parts.set(`${stream}/${partition}`, mirror)
    const run = mirror.run().catch((error: unknown) => {
      this.failure ??= error
      this.stop.abort()
    })
    this.running.add(run)
    void run.then(() => this.running.delete(run))
  }

  private show(progress: ProgressBar, startedMs: number): void {
    const all = [...this.parts.values()].map(each => each.progress)
    const copied = sum(all.map(each => each.copied))
    const left = sum(all.map(each => Math.max(0, each.end - each.next)))
    const seconds = Math.max(0.001, (Date.now() - startedMs) / 1_000)
    const rate = `${Math.round(copied / seconds)}/s, ${bytesText(sum(all.map(each => each.bytes)))}`
    if (all.length > 0)
      progress.show({ done: copied, total: copied + left, detail: `${rate}, ${all.length} partitions` })
  }

  private report(): void {
    const parts = [...this.parts].map(([name, { progress }]) => ({ name, ...progress }))
    if (this.input.options.output === 'json') {
      printJson(
        this.shell.stdout,
        parts.map(({ name, copied, bytes, next, skipped }) => ({
          partition: name,
          copied,
          bytes,
          end: next,
          skipped,
        })),
      )
      return
    }
    const copied = sum(parts.map(each => each.copied))
    const skipped = sum(parts.map(each => each.skipped))
    this.shell.stdout.write(
      `${countText(copied, 'record')} copied, ${countText(this.streams.size, 'stream')}, ${countText(parts.length, 'partition')}${skipped === 0 ? '' : `, ${countText(skipped, 'offset')} skipped`}\n`,
    )
  }
}

/** The stream that represents a plain log. */
const plainLog: Stream = {
  name: 'default',
  id: 0n,
  partitions: 1,
  createdMs: 0n,
  slots: [],
  kafkaConfigs: {},
}

const sum = (values: readonly number[]) => values.reduce((all, each) => all + each, 0)
