/**
 * Applies the entries that carry effects (entry.ts). No command runs here: the rows are stored as the leader computed them.
 *
 * Invariant: effects are applied only to exactly the rows from which they were computed. Otherwise they are *outdated*,
 * change nothing, and the leader runs their writes again.
 *
 * The chunks of a large write wait in rows of their own, so checkpoints and snapshots may fall between them. Its last entry
 * moves them into place in increments. The replica serves no read and starts no checkpoint until the last one.
 */
import { RoundhouseError } from '../../../base/errors.ts'
import { featureLevels } from '../../../base/feature-levels.ts'
import { Malformed } from '../../../base/lib/byte-reader.ts'
import { ByteWriter } from '../../../base/lib/byte-writer.ts'
import { type Bytes, emptyBytes } from '../../../base/lib/bytes.ts'
import type { Pausable } from '../../../base/lib/pausable.ts'
import type { Keyspace } from '../../keyspace/keyspace.ts'
import { LongRow, type RowValue } from '../../keyspace/rows/long-row.ts'
import type { Overlay } from '../../keyspace/rows/overlay.ts'
import { getPaged, type RecordWriter, type RowStore } from '../../keyspace/rows/row-store.ts'
import { numberKey, prefixes, readCount, systemRows, writeCount } from '../../keyspace/rows/rows.ts'
import type { Envelope } from '../machine/envelope.ts'
import type { Applied } from '../machine/operations.ts'
import { decodeResult } from '../shared/entry-result.ts'
import { ChangeReader, type ChangeVisitor, type Edit, isGeoObjectRow } from './changes.ts'
import { type ComputedWrite, type EntryHead, readHead, readWrites } from './entry.ts'
import { mayPass } from './passing.ts'
import type { WatchedChanges } from './watched-changes.ts'

/** The private parts of a state machine. */
export interface ApplierOptions {
  readonly base: RowStore
  readonly rows: Overlay
  readonly keyspace: Keyspace
  readonly watched: WatchedChanges
  /** Advances the log clock, and starts an entry in the keyspace. */
  readonly startWrite: (revision: number, timestampMs: number, term: number) => void
  /** Called before a row changes. */
  readonly noteRow: (row: string, value: RowValue | null) => void
}

interface Entry {
  readonly index: number
  readonly term: number
  readonly data: Bytes
}

export interface AppliedEffects {
  /** One for each write. */
  readonly results: readonly Applied[]
  /** The shard's revision afterward. */
  readonly revision: number
}

/** The changes of one increment, which takes a millisecond or two. */
const incrementChangesMax = 512

const chunkRow = (number: number) => prefixes.chunk + numberKey(number)

function placeholder(effects: 'applied' | 'outdated', revision: number): Applied {
  return { kind: 'replies', replies: [], revision, isDuplicate: false, effects }
}

export class EffectsApplier implements ChangeVisitor {
  private readonly options: ApplierOptions
  /** The number of stored chunks. They belong to the write whose entries come next. */
  private chunks = 0

  constructor(options: ApplierOptions) {
    this.options = options
  }

  /** Must be called when the rows were replaced. */
  reload(): void {
    this.chunks = readCount(this.options.base, systemRows.chunks)
  }

  /** Must be called before any other kind of entry is applied. `only` is its write, if it has exactly one. */
  interrupt(only: Envelope | null | undefined): void {
    if (
      this.chunks === 0 ||
      (only != null && (only.level ?? 1) >= featureLevels.passingEntries && mayPass(only))
    )
      return
    this.dropChunks()
  }

  private dropChunks(): void {
    if (this.chunks === 0) return
    const { base } = this.options
    while (this.chunks > 0) base.delete(chunkRow(--this.chunks))
    base.delete(systemRows.chunks)
  }

  /** `revision` is the lowest that the entry may have. Throws CORRUPT. */
  *apply(entry: Entry, revision: number): Pausable<AppliedEffects> {
    try {
      return yield* this.applyChecked(entry, revision)
    } catch (error) {
      if (!(error instanceof Malformed)) throw error
      throw new RoundhouseError('CORRUPT', { where: 'entry', what: error.message })
    }
  }

  private *applyChecked({ index, term, data }: Entry, revisionMin: number): Pausable<AppliedEffects> {
    const head = readHead(data)
    if (head.chunks !== this.chunks) this.dropChunks()
    // One leader wrote all entries of a term, and an index has one entry in it. So only the chunks came in between, and
    // the entries that this leader has let pass and has added to `head.index`.
    const isInPlace =
      term === head.term && index === head.index + head.chunks + 1 && head.chunks === this.chunks
    if (head.kind !== 'writes') {
      if (isInPlace) this.store(data)
      else this.dropChunks()
      return { results: [placeholder('applied', revisionMin)], revision: revisionMin }
    }
    const { timestampMs, revision: first, writes } = readWrites(head)
    const results: Applied[] = []
    let revision = revisionMin
    if (isInPlace && first >= revisionMin)
      for (const write of writes) {
        revision = first + results.length
        this.options.startWrite(revision, timestampMs, term)
        const rejection = this.checkSession(write, revision)
        results.push(rejection ?? placeholder('applied', revision))
        // The later writes have seen the changes of this one.
        if (rejection !== null) break
        if (head.chunks > 0) yield* this.applyChunks()
        for (const reader = new ChangeReader(write.changes); !reader.isAtEnd; ) reader.next(this)
        this.finishWrite(write, revision)
      }
    this.dropChunks()
    while (results.length < writes.length) results.push(placeholder('outdated', revision))
    return { results, revision }
  }

  private store(entry: Bytes): void {
    const { base } = this.options
    base.put(chunkRow(this.chunks++), entry)
    writeCount(base, systemRows.chunks, this.chunks)
  }

  /** The leader has checked the session too, but without the earlier writes of the entry, which may include a copy of this one. */
  private checkSession({ session }: ComputedWrite, revision: number): Applied | null {
    if (session === null) return null
    const { sessions, nowMs } = this.options.keyspace
    const check = sessions.check(session, nowMs, featureLevels.effects)
    if (check.kind === 'new') return null
    if (check.kind === 'repeated') return { ...decodeResult(check.result), isDuplicate: true }
    return { kind: 'rejected', error: check.error, operation: 0, revision, isDuplicate: false }
  }

  private chunkAt(number: number): EntryHead | null {
    const entry = this.options.base.get(chunkRow(number))
    return entry === undefined ? null : readHead(entry)
  }

  /** Leaves the chunks of the result. */
  private *applyChunks(): Pausable<void> {
    for (let number = 0; number < this.chunks; number++) {
      const chunk = this.chunkAt(number)
      if (chunk === null) throw new Malformed(`chunk ${number} is missing`)
      if (chunk.kind !== 'changes') return
      this.options.base.delete(chunkRow(number))
      for (const reader = new ChangeReader(chunk.body); !reader.isAtEnd; yield)
        for (let left = incrementChangesMax; left > 0 && !reader.isAtEnd; left--) reader.next(this)
    }
  }

  private finishWrite({ session, result }: ComputedWrite, revision: number): void {
    const { keyspace, rows, watched, noteRow } = this.options
    watched.record(revision, keyspace.nowMs)
    if (session === null) return
    keyspace.sessions.keep(session, keyspace.nowMs, featureLevels.effects, this.wholeResult(result))
    rows.commit(noteRow)
  }

  private wholeResult(rest: Bytes): Bytes {
    if (this.chunks === 0) return rest.slice()
    const parts = Array.from({ length: this.chunks }, (_, number) => this.chunkAt(number)?.body ?? []).flat()
    const writer = new ByteWriter(parts.reduce((sum, { length }) => sum + length, rest.length))
    for (const part of [...parts, rest]) writer.raw(part)
    return writer.finish()
  }

  row(key: string, value: RowValue | null, events: string): void {
    const { rows, keyspace, watched, noteRow } = this.options
    // The views of paginated queries are maintained by the commands, which have not run here.
    if (isGeoObjectRow(key)) keyspace.geoObjects.reload()
    watched.add(key, value, events)
    noteRow(key, value)
    rows.commitRow(key, value)
  }

  edit(key: string, { head, length, patches }: Edit, events: string): void {
    const old = getPaged(this.options.base, key)
    let bytes = (old && LongRow.of(old))?.value.bytes
    if (bytes === undefined) throw new Malformed('an edit of a key that is not a long string')
    for (const [at, part] of patches) bytes = bytes.with(at, part)
    this.row(key, new LongRow(head, { bytes: bytes.with(length, emptyBytes), origin: null }), events)
  }

  get records(): RecordWriter {
    return this.options.base.records
  }
}
