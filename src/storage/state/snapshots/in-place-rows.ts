/**
 * The rows parts of a snapshot, produced from the state on demand (retained-rows.ts). They have the same bytes as a copy in files.
 *
 * The manifest needs the size and checksum of each part, so a first pass reads all rows, and notes the key at which each span
 * starts. A read then produces the spans that it touches again.
 */
import { crc32 } from '@node-rs/crc32'
import { RoundhouseError } from '../../../base/errors.ts'
import { assert } from '../../../base/lib/assert.ts'
import { firstWhere } from '../../../base/lib/bisect.ts'
import type { Bytes } from '../../../base/lib/bytes.ts'
import type { Part } from '../../../base/transfer/parts.ts'
import type { RowsDigest, Snapshot, SnapshotManifest } from '../../../cluster/shard/ports.ts'
import { RowDigest } from '../row-codec.ts'
import type { Span, SpanRequest } from './retained-rows.ts'
import { partHeader, rowsPartName } from './snapshot-format.ts'

export const inPlaceLimits = {
  /** Checkpoints wait while a span is produced. */
  spanBytes: 1024 * 1024,
  /** Per snapshot. A chunk often ends inside a span, and two receivers may share a snapshot. */
  cachedSpansMax: 2,
}

/** Rejects with NO_SUCH_TRANSFER once the checkpoint is abandoned. */
export type ReadSpan = (request: SpanRequest) => Promise<Span>

interface SpanPosition {
  readonly from: string
  readonly position: number
  readonly end: number
}

export interface MeasuredPart extends Part {
  readonly header: Bytes
  readonly spans: readonly SpanPosition[]
}

/** The first pass. Rejects with CORRUPT unless the rows add up to `totals`. */
export async function measureParts(
  read: ReadSpan,
  replica: number,
  totals: RowsDigest,
  partBytes: number,
): Promise<MeasuredPart[]> {
  const parts: MeasuredPart[] = []
  let digest: RowsDigest | null = null
  for (let from: string | null = '\x00'; from !== null; ) {
    const header = partHeader(parts.length, totals)
    const spans: SpanPosition[] = []
    let bytes = header.length
    let crc = crc32(header)
    do {
      const bytesMin = Math.max(1, Math.min(inPlaceLimits.spanBytes, partBytes - bytes))
      const span: Span = await read({ from, bytesMin, digest })
      spans.push({ from, position: bytes, end: bytes + span.bytes.length })
      bytes += span.bytes.length
      if (span.bytes.length > 0) crc = crc32(span.bytes, crc)
      digest = span.digest
      from = span.next
    } while (from !== null && bytes < partBytes)
    parts.push({ name: rowsPartName(parts.length), bytes, crc, header, spans })
  }
  if (new RowDigest(digest).equals(totals)) return parts
  const what = `the digest of its ${digest?.count} rows differs from that of the expected ${totals.count}`
  throw new RoundhouseError('CORRUPT', { where: `replica ${replica}'s state`, what })
}

export class InPlaceSnapshot implements Snapshot {
  readonly manifest: SnapshotManifest
  /** Has the record parts. */
  private readonly files: Required<Snapshot>
  private readonly parts: readonly MeasuredPart[]
  private readonly readSpan: ReadSpan
  private readonly cached = new Map<SpanPosition, Promise<Span>>()
  /** The outcome of each `load`, until its `read` takes it. */
  private readonly loaded: { readonly chunk: string; readonly outcome: Bytes | Error }[] = []

  constructor(files: Required<Snapshot>, parts: readonly MeasuredPart[], readSpan: ReadSpan) {
    this.manifest = files.manifest
    this.files = files
    this.parts = parts
    this.readSpan = readSpan
  }

  load(name: string, position: number, length: number): Promise<void> | null {
    const part = this.parts.find(each => each.name === name)
    if (part === undefined) return this.files.load(name, position, length)
    const keep = (outcome: Bytes | Error) =>
      void this.loaded.push({ chunk: `${name} ${position} ${length}`, outcome })
    return this.produce(part, position, Math.min(part.bytes, position + length)).then(keep, keep)
  }

  read(name: string, position: number, length: number): Bytes {
    if (!this.parts.some(each => each.name === name)) return this.files.read(name, position, length)
    const at = this.loaded.findIndex(({ chunk }) => chunk === `${name} ${position} ${length}`)
    assert(at >= 0, `${name} of snapshot ${this.manifest.id} is read before it was loaded`)
    const { outcome } = this.loaded.splice(at, 1)[0]!
    if (outcome instanceof Error) throw outcome
    return outcome
  }

  release(): void {
    this.cached.clear()
    this.files.release()
  }

  private async produce({ header, spans }: MeasuredPart, from: number, to: number): Promise<Bytes> {
    const pieces = [header.subarray(from, to)]
    for (const span of spans.slice(firstWhere(0, spans.length, at => spans[at]!.end > from))) {
      if (span.position >= to) break
      const { bytes } = await this.widthAt(span)
      pieces.push(bytes.subarray(Math.max(0, from - span.position), to - span.position))
    }
    return Buffer.concat(pieces)
  }

  private widthAt(span: SpanPosition): Promise<Span> {
    const { cached } = this
    const { from, position, end } = span
    const reading = cached.get(span) ?? this.readSpan({ from, bytesMin: end - position, digest: null })
    reading.catch(() => cached.delete(span))
    cached.delete(span)
    cached.set(span, reading)
    for (const oldest of cached.keys()) if (cached.size > inPlaceLimits.cachedSpansMax) cached.delete(oldest)
    return reading
  }
}
