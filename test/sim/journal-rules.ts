/**
 * What a node's journal is handed, what it confirms, and what it gives back after a crash:
 *
 * - terms and votes never go back, not over a crash either; entries follow each other without a gap
 * - one log: the same index and term name the same entries everywhere (Raft §5.3); committed entries are never replaced
 * - what was confirmed survives; no member of a group is destroyed, and what was destroyed is never made again
 * - one uncommitted change of configuration; no stamp is far off the voters' clocks
 */
import { decodeEnvelope } from '../../src/commands/machine/envelope.ts'
import { clock } from '../../src/commands/server/clock.ts'
import { sweep } from '../../src/commands/server/sweep.ts'
import type { Entry } from '../../src/raft/types.ts'
import { decodeConfiguration } from '../../src/shard/configuration.ts'
import type { JournalRecord } from '../../src/shard/ports.ts'
import type { OpenedJournal } from '../../src/storage/journal.ts'
import type { Books } from './books.ts'
import { bornHash, entryHash, type GroupTruth, type ReplicaLedger } from './ledger.ts'
import { asRead } from './releases.ts'

/** A clock entry or a sweep takes less. */
export const ownEntryBytesMax = 64

/** How far a stamp may be ahead of the median of the voters' clocks, and what a heartbeat may be late. */
const stampOffMsMax = 500 + 250

const isQuarantineNote = ({ configuration, hardState, entries }: JournalRecord) =>
  hardState === null &&
  entries.length === 0 &&
  configuration !== undefined &&
  decodeConfiguration(configuration).quarantined !== undefined

export class JournalRules {
  /** A leader on that node writes a change of configuration; its appends are on their way. */
  onChange: ((node: string) => void) | null = null
  private readonly books: Books
  /** The latest time that any right clock shows; NaN where nobody can say which are right. */
  private readonly latestWallMs: () => number

  constructor(books: Books, latestWallMs: () => number) {
    this.books = books
    this.latestWallMs = latestWallMs
  }

  writing(node: string, batch: readonly JournalRecord[]): void {
    for (const record of batch) {
      const ledger = this.books.ledger(record.replica, node)
      ledger.isWriteInFlight = true
      // Where its tombstone has rotted, a start finds the replica again, as damaged: it may note its quarantine, and no more.
      if (ledger.isRemoved && !(ledger.isLost && isQuarantineNote(record)))
        this.books.violated(`replica ${ledger.id} is made again after it was destroyed`)
      const { hardState, configuration, reset, entries } = record
      if (configuration !== undefined) ledger.group ??= decodeConfiguration(configuration).group
      const group = ledger.group === null ? null : this.books.group(ledger.group)
      if (hardState !== null) {
        const isBack =
          hardState.term < ledger.term ||
          (hardState.term === ledger.term && ledger.vote !== 0 && hardState.vote !== ledger.vote)
        if (isBack)
          this.books.violated(
            `replica ${ledger.id} writes term ${hardState.term} vote ${hardState.vote} after term ${ledger.term} vote ${ledger.vote}`,
          )
        ledger.term = hardState.term
        ledger.vote = hardState.vote
        ledger.commit = hardState.commit
      }
      // Configurations count from their apply on: a restart must know how far to apply before it may campaign.
      if (entries.length > 0 && ledger.commit < ledger.shownCommit)
        this.books.violated(
          `replica ${ledger.id} writes entries with commit ${ledger.commit} and knows of ${ledger.shownCommit}`,
        )
      if (reset !== undefined) {
        const hash =
          group?.committed[reset.index] ?? group?.places.get(group.place(reset.index, reset.term)) ?? 0
        if (hash === 0 && group !== null)
          this.books.violated(
            `replica ${ledger.id} installs (${reset.index}, ${reset.term}), which was never seen`,
          )
        ledger.reset(reset.index, hash, reset.term)
        ledger.durableLast = 0
        ledger.isPulling = false
        if (reset.index > 1) this.books.sightings.see('snapshotInstalled')
      }
      if (entries.length > 0) this.wrote(ledger, group, entries)
    }
  }

  private wrote(ledger: ReplicaLedger, group: GroupTruth | null, entries: JournalRecord['entries']): void {
    const first = entries[0]!.index
    if (first > ledger.last + 1 && !ledger.isLost)
      this.books.violated(`replica ${ledger.id} writes entry ${first} behind ${ledger.last}`)
    if (first <= ledger.last) {
      this.books.sightings.see('tailReplaced')
      if (group !== null && ledger.changes.some(index => index >= first && index > group.commit))
        this.books.sightings.see('changeOverwritten')
    }
    // What was committed and is here stays. (A leader that is cut off may append to an older tail: that is no harm.)
    const had = ledger.hashes.slice(Math.max(0, first - ledger.base))
    ledger.truncate(first - 1)
    ledger.durableLast = Math.min(ledger.durableLast, first - 1)
    for (const [i, entry] of entries.entries()) {
      if (entry.kind === 'confChange' && ledger.seenRole === 'leader') this.onChange?.(ledger.node)
      if (entry.data.byteLength < ownEntryBytesMax) this.noteOwn(entry.data)
      const hash = ledger.append(entry)
      if (group === null) continue
      if (ledger.seenRole === 'leader' && entry.term === ledger.seenTerm) this.noteStamp(ledger, group, entry)
      if (had[i] !== undefined && had[i] !== hash && had[i] === group.committed[entry.index])
        this.books.violated(
          `replica ${ledger.id} replaces the committed entry ${entry.index} of group ${group.id}`,
        )
      const place = group.place(entry.index, entry.term)
      const known = group.places.get(place)
      if (known === undefined) group.places.set(place, hash)
      else if (known !== hash)
        this.books.violated(
          `log matching: replica ${ledger.id} has another log up to (${entry.index}, ${entry.term}) of group ${group.id}`,
        )
    }
    if (group !== null && ledger.changes.filter(index => index > group.commit).length > 1)
      this.books.violated(
        `replica ${ledger.id} has ${ledger.changes.length} uncommitted changes of configuration in group ${group.id}`,
      )
  }

  /** Of three clocks and more the one that is off decides nothing: TTLs and sessions of everybody hang on the stamps. */
  private noteStamp(ledger: ReplicaLedger, group: GroupTruth, { index, kind, data }: Entry): void {
    if (kind !== 'normal' || data.byteLength === 0) return
    const { timestampMs } = decodeEnvelope(asRead(data))
    const before = group.stampMs
    group.stampMs = Math.max(before, timestampMs)
    const voters = group.configurations.get(group.lastConfiguration)?.voters
    if (voters === undefined || voters.voters.length < 3 || voters.votersOutgoing.length > 0) return
    const latestMs = this.latestWallMs()
    if (timestampMs > before && timestampMs > latestMs + stampOffMsMax)
      this.books.violated(
        `leader ${ledger.id} stamps entry ${index} of group ${group.id} ${Math.round(timestampMs - latestMs)} ms ahead of every right clock`,
      )
  }

  /** Entries that a cluster gives itself are seen by their names. */
  private noteOwn(data: Uint8Array): void {
    const text = Buffer.from(data.buffer, data.byteOffset, data.byteLength)
    if (text.includes(sweep.name)) this.books.sightings.see('swept')
    if (text.includes(clock.name)) this.books.sightings.see('clockWanted')
  }

  written(batch: readonly JournalRecord[]): void {
    for (const { replica, configuration } of batch) {
      const ledger = this.books.ledgers.get(replica)!
      if (configuration !== undefined && decodeConfiguration(configuration).quarantined !== undefined)
        ledger.isQuarantineNoted = true
      ledger.isWriteInFlight = false
      ledger.durableTerm = ledger.term
      ledger.durableVote = ledger.vote
      ledger.durableLast = ledger.last
    }
  }

  removing(replica: number): void {
    const ledger = this.books.ledgers.get(replica)
    if (ledger === undefined) return
    ledger.isRemoving = true
    const group = ledger.group === null ? undefined : this.books.groups.get(ledger.group)
    if (group?.configurations.get(group.lastConfiguration)?.voters.members.includes(replica))
      this.books.violated(`replica ${replica} is destroyed, a member of group ${group.id}`)
  }

  removed(replica: number): void {
    const ledger = this.books.ledgers.get(replica)
    if (ledger === undefined) return
    ledger.isRemoved = true
    ledger.durableLast = 0
    if (ledger.isQuarantined) this.books.sightings.see('rotMended')
  }

  crashed(node: string): void {
    for (const ledger of this.books.on(node))
      if (ledger.isWriteInFlight) this.books.sightings.see('crashInFlight')
  }

  /** A process begins: what its journal gives back must be all that it had confirmed. */
  recovered(node: string, { journal, recovered, damage, torn }: OpenedJournal): void {
    if (torn !== null) this.books.sightings.see('tornTail')
    if (damage.length > 0) this.books.sightings.see('rotFound')
    const found = new Set<number>()
    for (const { replica, hardState, configuration, snapshotPoint, lastIndex, damaged } of recovered) {
      found.add(replica)
      const ledger = this.books.ledger(replica, node)
      ledger.forgetProcess()
      ledger.damagedTo = damaged?.to ?? 0
      if (configuration !== null) ledger.group ??= decodeConfiguration(configuration).group
      if (damaged !== null) {
        ledger.isLost = true
        // Where its checkpoint covers the damage it goes on, with what has survived of a write that was under way.
        if (ledger.isWriteInFlight && damaged.to <= lastIndex + 1) {
          ledger.durableLast = Math.max(ledger.durableLast, Math.min(lastIndex, ledger.last))
          if (hardState.term >= ledger.durableTerm) {
            ledger.term = ledger.durableTerm = hardState.term
            ledger.vote = ledger.durableVote = hardState.vote
          }
        }
        continue
      }
      // What it promised may be lost, and the damage that told so be written over: it is mute for good, see `sent`.
      if (ledger.isQuarantineNoted) continue
      if (damage.length > 0) this.books.sightings.see('rotHarmless')
      if (hardState.term < ledger.durableTerm)
        this.books.violated(
          `replica ${replica} came back in term ${hardState.term} after ${ledger.durableTerm}`,
        )
      if (
        hardState.term === ledger.durableTerm &&
        ledger.durableVote !== 0 &&
        hardState.vote !== ledger.durableVote
      )
        this.books.violated(
          `replica ${replica} came back with vote ${hardState.vote} in term ${hardState.term}, it had voted ${ledger.durableVote}`,
        )
      if (lastIndex < ledger.durableLast)
        this.books.violated(
          `replica ${replica} came back with ${lastIndex} entries, ${ledger.durableLast} were durable`,
        )
      if (ledger.isWriteInFlight)
        this.books.sightings.see(
          lastIndex > ledger.durableLast || hardState.term > ledger.durableTerm
            ? 'writeSurvivedUnsynced'
            : 'writeLostUnsynced',
        )
      this.reread(ledger, journal, snapshotPoint, lastIndex)
      ledger.isWriteInFlight = false
      ledger.term = hardState.term
      ledger.vote = hardState.vote
      ledger.commit = hardState.commit
      ledger.durableTerm = hardState.term
      ledger.durableVote = hardState.vote
      ledger.durableLast = ledger.last
    }
    for (const ledger of this.books.on(node)) {
      if (found.has(ledger.id) || ledger.isRemoved || ledger.isRemoving || ledger.isLost) continue
      if (ledger.durableTerm > 0 && damage.length === 0)
        this.books.violated(`replica ${ledger.id} did not come back on ${node}`)
      ledger.isLost = true
    }
  }

  /** The log as it is on disk, entry by entry; then the books go on from it. */
  private reread(
    ledger: ReplicaLedger,
    journal: OpenedJournal['journal'],
    point: { readonly index: number; readonly term: number },
    last: number,
  ): void {
    const group = ledger.group === null ? null : this.books.group(ledger.group)
    const known = group?.committed[point.index] ?? group?.places.get(group.place(point.index, point.term))
    let hash = known ?? ledger.hashAt(point.index) ?? bornHash(point.index, point.term)
    const before = {
      base: ledger.base,
      hashes: ledger.hashes,
      durable: ledger.durableLast,
    }
    ledger.reset(point.index, hash, point.term)
    let entries: ReturnType<typeof journal.entries> = []
    try {
      if (last > point.index)
        entries = journal.entries(ledger.id, point.index + 1, last + 1, Number.MAX_SAFE_INTEGER)
    } catch {
      // Damaged since it was opened, or a disk that fails for a moment: the replica will find out when it reads.
      ledger.isLost = true
      return
    }
    for (const entry of entries) {
      hash = entryHash(hash, entry)
      const place = group?.places.get(group.place(entry.index, entry.term))
      if (place !== undefined && place !== hash)
        this.books.violated(`replica ${ledger.id} came back with another entry ${entry.index} than it had`)
      if (entry.index <= before.durable && entry.index >= before.base) {
        if (before.hashes[entry.index - before.base] !== hash)
          this.books.violated(
            `replica ${ledger.id} came back with another log up to ${entry.index} than was durable`,
          )
      }
      ledger.append(entry)
    }
  }

  /** Its disk is gone. */
  lost(node: string): void {
    for (const ledger of this.books.on(node)) {
      ledger.isLost = true
      ledger.lostLast = Math.max(ledger.lostLast, ledger.durableLast)
      ledger.durableLast = 0
    }
  }
}
