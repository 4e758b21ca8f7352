/**
 * The rows parts of a snapshot, produced from the state on demand (retained-rows.ts). They have the same bytes as a copy in files.
 *
 * The manifest needs the size and checksum of each part, so a first pass reads all rows, and notes the key at which each section
 * starts. A read then produces the sections that it touches again.
 */
import { crc32 } from '@node-rs/crc32'
import { RoundhouseError } from '../../../base/errors.ts'
import { assert } from '../../../base/lib/assert.ts'
import { firstWhere } from '../../../base/lib/bisect.ts'
import type { Bytes } from '../../../base/lib/bytes.ts'
import type { Part } from '../../../base/transfer/parts.ts'
import type { RowsDigest, Snapshot, SnapshotManifest } from '../../../cluster/shard/ports.ts'
import { RowDigest } from '../row-codec.ts'
import type { Section, SectionRequest } from './retained-rows.ts'
import { partHeader, rowsPartName } from './snapshot-format.ts'

export const inPlaceLimits = {
  /** Checkpoints wait while a section is produced. */
  sectionBytes: 1024 * 1024,
  /** Per snapshot. A chunk often ends inside a section, and two receivers may share a snapshot. */
  cachedSectionsMax: 2,
}

/** Rejects with NO_SUCH_TRANSFER once the checkpoint is abandoned. */
export type ReadSection = (request: SectionRequest) => Promise<Section>

interface SectionPosition {
  readonly from: string
  readonly position: number
  readonly end: number
}

export interface MeasuredPart extends Part {
  readonly header: Bytes
  readonly sections: readonly SectionPosition[]
}

/** The first pass. Rejects with CORRUPT unless the rows add up to `totals`. */
export async function measureParts(
  read: ReadSection,
  replica: number,
  totals: RowsDigest,
  partBytes: number,
): Promise<MeasuredPart[]> {
  const parts: MeasuredPart[] = []
  let digest: RowsDigest | null = null
  for (let from: string | null = '\x00'; from !== null; ) {
    const header = partHeader(parts.length, totals)
    const sections: SectionPosition[] = []
    let bytes = header.length
    let crc = crc32(header)
    do {
      const bytesMin = Math.max(1, Math.min(inPlaceLimits.sectionBytes, partBytes - bytes))
      const section: Section = await read({ from, bytesMin, digest })
      sections.push({ from, position: bytes, end: bytes + section.bytes.length })
      bytes += section.bytes.length
      if (section.bytes.length > 0) crc = crc32(section.bytes, crc)
      digest = section.digest
      from = section.next
    } while (from !== null && bytes < partBytes)
    parts.push({ name: rowsPartName(parts.length), bytes, crc, header, sections })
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
  private readonly readSection: ReadSection
  private readonly cached = new Map<SectionPosition, Promise<Section>>()
  /** The outcome of each `load`, until its `read` takes it. */
  private readonly loaded: { readonly chunk: string; readonly outcome: Bytes | Error }[] = []

  constructor(files: Required<Snapshot>, parts: readonly MeasuredPart[], readSection: ReadSection) {
    this.manifest = files.manifest
    this.files = files
    this.parts = parts
    this.readSection = readSection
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

  private async produce({ header, sections }: MeasuredPart, from: number, to: number): Promise<Bytes> {
    const pieces = [header.subarray(from, to)]
    for (const section of sections.slice(firstWhere(0, sections.length, at => sections[at]!.end > from))) {
      if (section.position >= to) break
      const { bytes } = await this.sectionAt(section)
      pieces.push(bytes.subarray(Math.max(0, from - section.position), to - section.position))
    }
    return Buffer.concat(pieces)
  }

  private sectionAt(section: SectionPosition): Promise<Section> {
    const { cached } = this
    const { from, position, end } = section
    const reading = cached.get(section) ?? this.readSection({ from, bytesMin: end - position, digest: null })
    reading.catch(() => cached.delete(section))
    cached.delete(section)
    cached.set(section, reading)
    for (const oldest of cached.keys())
      if (cached.size > inPlaceLimits.cachedSectionsMax) cached.delete(oldest)
    return reading
  }
}
