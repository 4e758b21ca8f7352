/**
 * `produce STREAM < file`: appends one record per line, in batches. The client retries interrupted calls and appends each
 * batch once. A partition has only one batch in flight, so nothing is appended after a batch that failed.
 */
import { createReadStream, fstatSync, statSync } from 'node:fs'
import { type GivenRecord, headerInputs } from '../../../base/api/json/record.ts'
import type { Partitioning } from '../../../base/api/streams/partitioner.ts'
import { isError, RoundhouseError } from '../../../base/errors.ts'
import { isBlank, LineTooLarge, linesOf } from '../../../base/lib/saved-text.ts'
import { systemReason } from '../../../base/lib/system-reason.ts'
import { bytesText } from '../../../base/lib/units.ts'
import type { Client } from '../../../client/client.ts'
import { CallError } from '../../../client/core/call-error.ts'
import { Partitions } from '../../../client/streams/partitions.ts'
import { bytesOf } from '../../../client/streams/record.ts'
import { encodeBatch, produceLimits } from '../../../cluster/node/streams/batch.ts'
import { clusterSubcommand, delayedSignal, type Nodes } from '../core/connection.ts'
import { isJson, printJson, printResult } from '../core/print.ts'
import { ProgressBar } from '../core/progress.ts'
import { shellError } from '../core/remote-error.ts'
import { exitCodeOf, type Input, reportOf, type Shell, UsageError } from '../core/shell.ts'
import { isTombstone, withoutBlankEnd } from './deletions.ts'
import { headersOf, recordOfLine } from './record-text.ts'
import { integerOf, streamOf } from './streams.ts'

const limits = {
  recordsMax: 1_000,
  bytesMax: 256 * 1024,
  progressMs: 100,
  /** How long to wait for the last batches' responses after an interrupt. */
  endingMs: 5_000,
  /** JSON can need six bytes per character. The record's own size is checked after parsing. */
  jsonBytesPerByte: 6,
} as const

export const produceSubcommand = clusterSubcommand({
  path: ['produce'],
  summary: 'Append lines from standard input to a stream, one record per line',
  group: 'streams',
  positionals: [{ name: 'stream', kind: 'required', describe: 'Stream name' }],
  options: {
    key: { kind: 'text', alias: 'k', describe: 'Key for all records; it determines their partition' },
    partition: {
      kind: 'text',
      alias: 'p',
      describe: 'Target partition (default: by key, or round-robin per batch)',
    },
    headers: { kind: 'text', describe: 'Headers for all records: name=value,name=value' },
    json: {
      kind: 'boolean',
      describe: 'Lines are JSON, as consume -o json prints them: value, key, headers, type',
    },
    raw: {
      kind: 'boolean',
      describe: 'Split lines only at LF, and change no bytes',
    },
    file: { kind: 'text', alias: 'f', describe: 'Read from a file', isFile: true },
  },
  examples: [
    ['produce orders --key u42 < file', 'exits once every record is durable'],
    ['produce orders --json < records.jsonl', 'each record has its own key and headers'],
  ],
  notes:
    'Input is UTF-8, or UTF-16 with a BOM, with LF or CRLF endings. An interrupted call is retried through another node, and no\n' +
    'record is appended twice. On any exit, the command reports how many records were acknowledged and how many have an\n' +
    'unknown outcome (records and unknown with -o json). In a compacted stream, a blank line deletes the --key, unless it\n' +
    'ends the input after a value. Deletions are counted on standard error.',
  async run(nodes, input, shell) {
    const run = new ProduceRun(input, shell, nodes)
    try {
      await run.all()
    } catch (error) {
      return run.fail(shellError(error, shell.signal))
    }
    run.report()
  },
})

/** What the options give every record. */
type CommonFields = Omit<GivenRecord, 'value'>

interface Batch {
  readonly records: GivenRecord[]
  bytes: number
  inputBytes: number
}

/** The target of records without a key. Their batches go to the partitions in turn. */
const anyPartition = -1

class ProduceRun {
  private readonly input: Input
  private readonly shell: Shell
  private readonly nodes: Nodes
  private readonly stream: string
  private acknowledged = 0
  /** Records that may have been appended. */
  private unknown = 0
  /** The records of the input that delete their key. */
  private deletions = 0
  private compacted: Promise<boolean> | null = null
  private failure: unknown = null
  /** Unsent batches by partition. Records for any partition are under -1. */
  private readonly filling = new Map<number, Batch>()
  /** The batch in flight for each partition. These promises never reject. */
  private readonly sending = new Map<number, Promise<void>>()
  private readonly done = new Map<number, { first: number; last: number; count: number }>()
  private doneBytes = 0
  private totalBytes: number | null = null
  private readonly progress: ProgressBar
  private shownMs = 0
  /** The round-robin counter for records without a key. */
  private turn = Math.floor(Math.random() * 1024)

  constructor(input: Input, shell: Shell, nodes: Nodes) {
    this.input = input
    this.shell = shell
    this.nodes = nodes
    this.stream = streamOf(input)
    this.progress = new ProgressBar(shell.stderr, `produce ${this.stream}`, 'KiB')
  }

  async all(): Promise<void> {
    const { key, partition, json, raw } = this.input.options
    if (json === true && raw === true) throw new UsageError(['--json cannot be combined with --raw'])
    const only = partition === undefined ? null : integerOf(partition, '--partition', 0, 1023)
    const common = this.commonFields()
    const source = this.source()
    const { signal } = this.shell
    const late = delayedSignal(signal, limits.endingMs)
    const client = (await this.nodes.connected()).with({ signal: late })
    const { read, lineBytesMax } = this.reader(common)
    const partitions = new Partitions(this.nodes.engine)
    const deadline = { timeoutMs: this.nodes.timeoutMs, signal }
    let partitioning: Partitioning =
      only === null ? await partitions.lookUp(this.stream, deadline, 'current') : { partitions: 1 }
    const targetOf = ({ key }: GivenRecord) =>
      only ??
      (partitioning.partitions === 1
        ? 0
        : key === undefined
          ? anyPartition
          : partitions.ofKey(key, partitioning))
    const flush = (target: number) => this.flush(client, target, partitioning.partitions)
    // Ctrl-C ends the input. Complete lines that were already read are still sent.
    const stop = () => (source as { destroy?: () => void }).destroy?.()
    signal.addEventListener('abort', stop, { once: true })
    if (signal.aborted) stop()
    const options = { lineBytesMax, isInterrupted: () => signal.aborted, isRaw: raw === true }
    const input = linesOf(untilEnd(source, signal), options)
    const onDropped = (count: number) =>
      this.warn(
        `skipped ${count === 1 ? 'a blank line' : `${count} blank lines`} at the end of the input, which would delete the key`,
      )
    const kept =
      key === undefined || json === true
        ? input
        : withoutBlankEnd(input, () => this.isCompacted(client), onDropped)
    let line = 0
    let problem: unknown = null
    try {
      for await (const lines of kept) {
        // The stream can gain partitions while the input is open. A failed lookup keeps the earlier result.
        if (only === null && partitions.cached(this.stream) === null)
          partitioning = await partitions.lookUp(this.stream, deadline).catch(() => partitioning)
        for (const bytes of lines) {
          const record = read(bytes, ++line)
          if (record === null) continue
          if (isTombstone(record) && (await this.isCompacted(client))) this.deletions++
          const target = targetOf(record)
          // A record may fill a request by itself.
          if (bytes.length >= limits.bytesMax && this.filling.has(target)) await flush(target)
          if (this.add(record, target, bytes.length + 1)) await flush(target)
        }
        // Typed input, or input from a growing file, is sent at once.
        for (const target of [...this.filling.keys()]) await flush(target)
      }
    } catch (error) {
      problem = error
    } finally {
      signal.removeEventListener('abort', stop)
    }
    try {
      // The records before an invalid line are sent too, so that it is clear where to resume.
      for (const target of [...this.filling.keys()]) await flush(target)
    } catch (error) {
      problem ??= error
    }
    await Promise.all(this.sending.values())
    this.progress.stop()
    if (this.deletions > 0)
      this.warn(
        `${this.stream} is compacted, and a record without a value deletes its key: the input had ${this.deletions}`,
      )
    const failure = this.failure ?? problem
    if (failure !== null) throw failure
  }

  /**
   * Reports how far the command got. If any record may have been appended without an acknowledgment, the outcome is
   * unknown, whatever the error. Returns the exit status for JSON output, and throws otherwise.
   */
  fail(error: unknown): number {
    const { acknowledged, unknown } = this
    const isUnknown = unknown > 0 && reportOf(error, true).outcome !== 'unknown'
    const why = error instanceof Error ? error.message : String(error)
    const reported = isUnknown ? new RoundhouseError('OUTCOME_UNKNOWN', { why }) : error
    if (isJson(this.input)) {
      const outcome = unknown > 0 ? 'unknown' : acknowledged > 0 ? 'partly_applied' : 'not_applied'
      const line = error instanceof LineTooLarge ? { line: error.line } : {}
      printJson(this.shell.stdout, {
        ...reportOf(reported, true),
        outcome,
        ...this.facts(),
        unknown,
        ...line,
      })
      return exitCodeOf(reported)
    }
    const ofUnknown = unknown === 0 ? '' : `; the outcome of ${unknown} more is unknown`
    if (acknowledged + unknown > 0)
      this.shell.stderr.write(`${acknowledged} records were acknowledged before that${ofUnknown}\n`)
    throw reported
  }

  report(): void {
    const lines = this.parts().map(([partition, { first, last, count }]) => {
      const records = count === 1 ? '1 record' : `${count} records`
      const offsets = first === last ? `offset ${first}` : `offsets ${first} to ${last}`
      return `${records} in ${this.stream}/${partition}, ${offsets}`
    })
    const text = lines.length === 0 ? `nothing to produce to ${this.stream}` : lines.join('\n')
    printResult(this.input, this.shell, { outcome: 'applied', ...this.facts() }, text)
  }

  private warn(text: string): void {
    this.shell.stderr.write(`warning: ${text}\n`)
  }

  /** Only input without a value needs to know. */
  private isCompacted(client: Client<Buffer>): Promise<boolean> {
    this.compacted ??= client.streams.describe(this.stream).then(
      ({ compactAfterMs }) => compactAfterMs !== null,
      error => {
        // The first record creates the stream `default`.
        if (error instanceof CallError && error.code === 'NO_SUCH_STREAM') return false
        throw error
      },
    )
    return this.compacted
  }

  private parts() {
    return [...this.done].sort(([a], [b]) => a - b)
  }

  /** The acknowledged records, for JSON output. */
  private facts() {
    return {
      stream: this.stream,
      records: this.acknowledged,
      partitions: this.parts().map(([partition, { first, last, count }]) => ({
        partition,
        first,
        last,
        records: count,
      })),
    }
  }

  /** Throws UsageError. */
  private commonFields(): CommonFields {
    const { key, headers } = this.input.options
    return {
      key: key === undefined ? undefined : Buffer.from(String(key)),
      headers: headersOf(headers === undefined ? '' : String(headers)),
      type: 0,
    }
  }

  /** `read` converts a line to a record, or returns null for a line that is skipped. */
  private reader(common: CommonFields): {
    readonly read: (line: Buffer, number: number) => GivenRecord | null
    readonly lineBytesMax: number
  } {
    const { json } = this.input.options
    const { recordBytesMax } = produceLimits
    // The length prefix of a large value takes three more bytes than that of an empty one.
    const freeBytes = recordBytesMax - storedBytes({ value: Buffer.alloc(0), ...common }) - 3
    if (json !== true) return { read: value => ({ value, ...common }), lineBytesMax: freeBytes }
    const read = (line: Buffer, number: number) => {
      if (isBlank(line)) return null
      const own = recordOfLine(line, number)
      const record = { ...own, key: own.key ?? common.key, headers: [...common.headers, ...own.headers] }
      try {
        if (line.length > recordBytesMax / 2) storedBytes(record)
        return record
      } catch (error) {
        throw isError(error, 'TOO_LARGE')
          ? new LineTooLarge(number, error.facts.bytes, error.facts.max)
          : error
      }
    }
    return { read, lineBytesMax: limits.jsonBytesPerByte * recordBytesMax }
  }

  private source(): AsyncIterable<Buffer> {
    const { file } = this.input.options
    if (file !== undefined) {
      const path = String(file)
      try {
        this.totalBytes = statSync(path).size
        return createReadStream(path, { highWaterMark: limits.bytesMax })
      } catch (error) {
        throw new UsageError([`--file ${path}: ${systemReason(error)}`])
      }
    }
    const { stream } = this.shell.stdin
    if (stream === null) throw new UsageError(['standard input is not available at the prompt; use --file'])
    const { fd } = stream as { fd?: number }
    try {
      const found = fd === undefined ? null : fstatSync(fd)
      if (found?.isFile()) this.totalBytes = found.size
    } catch {
      // The input's length stays unknown.
    }
    return stream as AsyncIterable<Buffer>
  }

  /** Returns true if the batch is full. */
  private add(record: GivenRecord, target: number, inputBytes: number): boolean {
    const batch = this.filling.get(target) ?? { records: [], bytes: 0, inputBytes: 0 }
    this.filling.set(target, batch)
    batch.records.push(record)
    batch.bytes += bytesOf(record)
    batch.inputBytes += inputBytes
    return batch.records.length >= limits.recordsMax || batch.bytes >= limits.bytesMax
  }

  /** Sends a batch once the partition's previous one is acknowledged. Throws if an earlier batch failed. */
  private async flush(client: Client<Buffer>, target: number, count: number): Promise<void> {
    const batch = this.filling.get(target)!
    this.filling.delete(target)
    const partition = target === anyPartition ? this.turn++ % count : target
    await this.sending.get(partition)
    if (this.failure !== null) throw this.failure
    this.sending.set(partition, this.send(client, partition, batch))
  }

  private async send(client: Client<Buffer>, partition: number, batch: Batch): Promise<void> {
    const records = batch.records.map(record => ({ ...record, headers: headerInputs(record) }))
    const count = records.length
    try {
      const [{ offset: first } = { offset: 0 }] = await client.produce(this.stream, records, { partition })
      this.acknowledged += count
      const known = this.done.get(partition)
      const last = first + count - 1
      this.done.set(partition, { first: known?.first ?? first, last, count: count + (known?.count ?? 0) })
      this.doneBytes += batch.inputBytes
      this.show()
    } catch (error) {
      this.failure ??= error
      if ((error as { outcome?: string }).outcome === 'unknown') this.unknown += count
    }
  }

  private show(): void {
    if (this.totalBytes === null || this.shell.stderr.stream === null) return
    if (Date.now() - this.shownMs < limits.progressMs) return
    this.shownMs = Date.now()
    const kib = (bytes: number) => Math.round(bytes / 1024)
    const detail = `${this.acknowledged} records, ${bytesText(this.doneBytes)}`
    this.progress.show({ done: kib(this.doneBytes), total: kib(this.totalBytes), detail })
  }
}

/** Throws TOO_LARGE. */
function storedBytes({ key, ...record }: GivenRecord): number {
  return encodeBatch([{ ...record, key: key ?? null }])[0]!.length
}

/** Yields the input until the signal aborts. */
async function* untilEnd(source: AsyncIterable<Buffer>, signal: AbortSignal): AsyncGenerator<Buffer> {
  try {
    yield* source
  } catch (error) {
    if (!signal.aborted) throw error
  }
}
