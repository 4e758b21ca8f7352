/**
 * `import --overwrite` must not destroy a stream before its replacement is complete. The lines of such streams are therefore
 * set aside as a backup, and restored once the whole input has been read.
 */

import { randomUUID } from 'node:crypto'
import { appendFile, rm } from 'node:fs/promises'
import { join } from 'node:path'
import { gzipSync } from 'node:zlib'
import type { Numbering } from '../../base/api/json/fields.ts'
import { compressionField } from '../../base/api/streams/compression.ts'
import { hasCode, invalid } from '../../base/errors.ts'
import { compressionOf } from '../../core/metadata/topic-configs.ts'
import { lineOf, type StreamLine } from '../format/lines.ts'
import { kafkaConfigsField, type Manifest, type StreamEntry } from '../format/manifest.ts'
import { readLines } from '../format/shard-file.ts'
import { directoryStorage } from '../objects/storage.ts'
import { parseNote } from '../restore/note.ts'
import { endRestore, type RestoreTarget, restore } from '../restore/restore.ts'
import { createTemporaryDirectory } from '../temporary-directory.ts'

/** Takes the place of the cluster ID in the note of such a restore. */
const origin = 'import'
const bufferedCharsMax = 1024 * 1024

/** Returns why the streams cannot be replaced this way, or null. */
export async function obstacleIn(target: RestoreTarget): Promise<string | null> {
  try {
    const note = parseNote(await target.readNote())
    return note === null || note.backup?.startsWith(`${origin} `) ? null : 'a restore is unfinished'
  } catch (error) {
    if (hasCode(error, 'DENIED')) return 'the caller may not restore'
    throw error
  }
}

export class ReplacedStreams {
  /** The end offsets, by stream name and partition. */
  readonly ends = new Map<string, number>()
  readonly streams = new Map<string, StreamEntry>()
  /** The lines that define them. */
  readonly lines: StreamLine[] = []
  private readonly isReplaced: (name: string) => Promise<boolean>
  private directory: string | null = null
  /** Records without an offset can only be appended to the published stream. */
  private readonly files = { copied: { text: '', lines: 0 }, appended: { text: '', lines: 0 } }

  constructor(isReplaced: (name: string) => Promise<boolean>) {
    this.isReplaced = isReplaced
  }

  /** Passes the lines on, but replaces each line that it sets aside with an empty one. Throws INVALID_ARGUMENT. */
  async *divert(texts: AsyncIterable<string>, numbering: Numbering): AsyncGenerator<string> {
    let number = 0
    for await (const text of texts) {
      number++
      // The pattern is only an optimization: it saves most other lines from being parsed twice.
      const line = /stream|\\u/.test(text) ? lineOf(text, number, numbering) : null
      if (line !== null && 'partitions' in line && (await this.isReplaced(line.stream))) {
        this.lines.push(line)
        this.streams.set(line.stream, {
          name: line.stream,
          id: this.streams.get(line.stream)?.id ?? this.streams.size + 1,
          partitions: line.partitions,
          retention_ms: null,
          retention_bytes: null,
          compact_after_ms: line.compact_after_ms ?? null,
          ...compressionField(compressionOf({ configs: line.kafka_configs ?? {} })),
          ...(line.partitioner && { partitioner: line.partitioner }),
          ...(line.slots && { slots: line.slots }),
          ...kafkaConfigsField(line.kafka_configs),
        })
      }
      const stream = line !== null && 'stream' in line ? this.streams.get(line.stream) : undefined
      if (line !== null && stream !== undefined && !('partitions' in line)) {
        if ('partition' in line && line.partition! >= stream.partitions)
          throw invalid(`${numbering} ${number}`, `a partition below ${stream.partitions}`)
        if ('start' in line) this.ends.set(`${line.stream}/${line.partition}`, line.end)
        const kept = 'start' in line ? { ...line, stream_id: stream.id } : line
        await this.add(
          'start' in line || 'offset' in line ? 'copied' : 'appended',
          number,
          JSON.stringify(kept),
        )
      }
      yield stream === undefined ? text : ''
    }
  }

  /** Replaces the streams, passes the records without an offset to `append`, and returns the number of the others. */
  async publish(
    target: RestoreTarget,
    signal: AbortSignal,
    append: (lines: AsyncIterable<string>) => Promise<void>,
  ): Promise<number> {
    if (this.streams.size === 0) return 0
    await this.flush('copied')
    const storage = directoryStorage(await this.flush('appended'))
    const time = new Date().toISOString()
    const counts = { index: 0, revision: 0, keys: 0, places: 0, records: 0, groups: 0 }
    const manifest: Manifest = {
      format: 5,
      cluster_id: `${origin} ${randomUUID()}`,
      shard_count: 1,
      started: time,
      finished: time,
      held_ms: null,
      streams: [...this.streams.values()],
      shards: [{ ...counts, shard: 0, time, file: 'copied', bytes: 0, sha256: '' }],
    }
    const choice = { prefixes: [], streams: [...this.streams.keys()], as: null }
    const options = { ...choice, rule: 'overwrite', isDryRun: false, signal, onProgress: () => {} } as const
    const { records } = await restore(storage, manifest, target, options).catch(async (error: unknown) => {
      // Nothing can resume this restore, and it would block producers until it is abandoned.
      const abandon = async () => {
        const note = parseNote(await target.readNote())
        if (note?.backup?.startsWith(manifest.cluster_id)) await endRestore(target, note.nonce!)
      }
      await abandon().catch(() => {})
      throw error
    })
    await append(readLines(storage, 'appended'))
    return records
  }

  async close(): Promise<void> {
    if (this.directory !== null) await rm(this.directory, { recursive: true, force: true })
  }

  /** A line keeps its number, so that a later error names the right one. */
  private async add(name: keyof ReplacedStreams['files'], number: number, text: string): Promise<void> {
    const file = this.files[name]
    file.text += `${'\n'.repeat(number - file.lines - 1)}${text}\n`
    file.lines = number
    if (file.text.length >= bufferedCharsMax) await this.flush(name)
  }

  /** Writes the buffered lines to the end of their file as one more gzip member, and returns the directory that holds the files. */
  private async flush(name: keyof ReplacedStreams['files']): Promise<string> {
    this.directory ??= await createTemporaryDirectory('import')
    await appendFile(join(this.directory, name), gzipSync(this.files[name].text, { level: 1 }))
    this.files[name].text = ''
    return this.directory
  }
}
