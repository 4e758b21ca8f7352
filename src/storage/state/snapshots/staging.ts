import { assert } from '../../../base/lib/assert.ts'
import type { Chunk } from '../../../base/transfer/parts.ts'
import type { SnapshotManifest } from '../../../cluster/shard/ports.ts'
import { storeHeaderBytes } from '../../log/store.ts'
import { parseRecordPartName } from '../../records/record-logs.ts'
import { fileAt, type SourceFiles } from '../../records/record-reuse.ts'

/** The largest chunk that a receiver requests. Copying one blocks each main thread for a millisecond or two. */
export const chunkBytesMax = 512 * 1024

/** A record part whose header has arrived, and the local files that may have its records (records/record-reuse.ts). */
export interface Reusable {
  readonly part: number
  readonly sources: readonly SourceFiles[]
}

/** The bytes received per part, in manifest order. Parts are filled sequentially. */
export class StagingProgress {
  readonly manifest: SnapshotManifest
  readonly lengths: number[]
  private readonly sourcesOf: (log: string) => readonly SourceFiles[]
  /** The parts before this one are complete. */
  private current = 0
  /** Parts for which local records have been tried. */
  private readonly tried = new Set<number>()
  /** Logs whose local records have ended. Their later parts would only scan the last local file in vain. */
  private readonly exhausted = new Set<string>()

  constructor(
    manifest: SnapshotManifest,
    lengths: readonly number[] = [],
    sourcesOf: (log: string) => readonly SourceFiles[] = () => [],
  ) {
    this.manifest = manifest
    this.lengths = manifest.parts.map((part, i) => Math.min(lengths[i] ?? 0, part.bytes))
    this.sourcesOf = sourcesOf
  }

  get bytesStaged(): number {
    return this.lengths.reduce((sum, length) => sum + length, 0)
  }

  next(): Chunk | null {
    const i = this.firstIncomplete()
    const part = this.manifest.parts[i]
    if (part === undefined) return null
    const position = this.lengths[i]!
    const end = position < storeHeaderBytes && this.sourcesFor(i) !== null ? storeHeaderBytes : part.bytes
    return { part: part.name, position, length: Math.min(chunkBytesMax, end - position) }
  }

  /** Returns each part at most once. The caller must pass its result to `reused`. */
  takeReusable(): Reusable | null {
    const part = this.firstIncomplete()
    const sources = (this.lengths[part] ?? 0) < storeHeaderBytes ? null : this.sourcesFor(part)
    if (sources === null) return null
    this.tried.add(part)
    return { part, sources }
  }

  /** Records that local records have filled the part up to `length`, and returns the bytes gained. */
  reused(part: number, length: number): number {
    const { name, bytes } = this.manifest.parts[part]!
    if (length < bytes) this.exhausted.add(parseRecordPartName(name)!.log)
    const gainedBytes = Math.max(0, length - this.lengths[part]!)
    this.lengths[part]! += gainedBytes
    return gainedBytes
  }

  /** Forgets a part's bytes. All of them are then downloaded, because local records may have been the cause. */
  restart(part: number): void {
    this.lengths[part] = 0
    this.tried.add(part)
    this.current = Math.min(this.current, part)
  }

  /** Asserts that `length` bytes at `position` continue the part, and returns the part's index. */
  admit(name: string, position: number, length: number): number {
    const { parts } = this.manifest
    const i = parts[this.current]?.name === name ? this.current : parts.findIndex(part => part.name === name)
    assert(i >= 0, `snapshot ${this.manifest.id} has no part ${name}`)
    const part = parts[i]!
    assert(
      position === this.lengths[i] && length <= chunkBytesMax && position + length <= part.bytes,
      `${length} bytes at ${position} of ${name}: ${this.lengths[i]} of ${part.bytes} are staged`,
    )
    return i
  }

  private firstIncomplete(): number {
    const { parts } = this.manifest
    while (this.current < parts.length && this.lengths[this.current] === parts[this.current]!.bytes)
      this.current++
    return this.current
  }

  /** Null if the part must be downloaded. */
  private sourcesFor(part: number): readonly SourceFiles[] | null {
    const { name, bytes } = this.manifest.parts[part]!
    const file = parseRecordPartName(name)
    if (file === null || bytes <= storeHeaderBytes || this.tried.has(part) || this.exhausted.has(file.log))
      return null
    const sources = this.sourcesOf(file.log)
    if (sources.some(files => fileAt(files, file.baseOffset) !== undefined)) return sources
    this.tried.add(part)
    return null
  }
}
