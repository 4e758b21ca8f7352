/**
 * Checks what a node's journal is given, what it confirms, and what it returns after a crash:
 *
 * - Terms and votes never regress, even across a crash. Entries have no gaps.
 * - The same index and term identify the same entries everywhere (Raft §5.3). Committed entries are never replaced.
 * - Confirmed data survives. No member of a group is destroyed, and a destroyed replica is never recreated.
 * - At most one configuration change is uncommitted. No timestamp is far from the voters' clocks.
 */

import type { Bytes } from '../../src/base/lib/bytes.ts'
import type { JournalRecord } from '../../src/cluster/shard/ports.ts'
import { type Configuration, decodeConfiguration } from '../../src/cluster/shard/replica/configuration.ts'
import { headOf, readWrites } from '../../src/core/commands/effects/entry.ts'
import { decodeEntry, isImageEntry } from '../../src/core/commands/machine/envelope.ts'
import { decodeImageEntry } from '../../src/core/commands/machine/image-entry.ts'
import { clock } from '../../src/core/commands/server/clock.ts'
import { sweep } from '../../src/core/commands/server/sweep.ts'
import type { Entry } from '../../src/core/raft/types.ts'
import type { OpenedJournal } from '../../src/storage/journal/journal.ts'
import { bornHash, entryHash, type GroupTruth, groupIdOf, type ReplicaLedger } from './ledger.ts'
import type { Ledgers } from './ledgers.ts'
import { asRead } from './releases.ts'

/** A clock entry or a sweep is smaller than this. */
export const ownEntryBytesMax = 64

/** How far a timestamp may be ahead of the voters' median clock, plus the delay of a heartbeat. */
const stampOffMsMax = 500 + 250

const isQuarantineNote = ({ configuration, hardState, entries }: JournalRecord) =>
  hardState === null &&
  entries.length === 0 &&
  configuration !== undefined &&
  decodeConfiguration(configuration).quarantined !== undefined

export class JournalRules {
  /** Called when a leader on that node writes a configuration change, while its appends are in flight. */
  onChange: ((node: string) => void) | null = null
  private readonly ledgers: Ledgers
  /** The latest time on any correct clock, or NaN if it is unknown which clocks are correct. */
  private readonly latestWallMs: () => number

  constructor(ledgers: Ledgers, latestWallMs: () => number) {
    this.ledgers = ledgers
    this.latestWallMs = latestWallMs
  }

  writing(node: string, batch: readonly JournalRecord[]): void {
    for (const record of batch) {
      if (this.isUnborn(record)) continue
      const ledger = this.ledgers.ledger(record.replica, node)
      ledger.isWriteInFlight = true
      // If its tombstone is corrupt, a start finds the replica again as damaged. It may then record only its
      // quarantine.
      if (ledger.isRemoved && !(ledger.isLost && isQuarantineNote(record)))
        this.ledgers.violated(`replica ${ledger.id} is made again after it was destroyed`)
      const { hardState, configuration, reset, entries } = record
      const decoded = configuration === undefined ? null : decodeConfiguration(configuration)
      // The mark decides the destruction, and has group 0 if the replica's group is unknown.
      if (decoded?.isDestroyed) this.checkIsOut(ledger)
      else ledger.group ??= decoded && groupIdOf(decoded)
      const group = ledger.group === null ? null : this.ledgers.group(ledger.group)
      if (decoded?.doublings !== undefined && reset !== undefined) this.born(decoded, reset)
      if (hardState !== null) {
        const isBack =
          hardState.term < ledger.term ||
          (hardState.term === ledger.term && ledger.vote !== 0 && hardState.vote !== ledger.vote)
        if (isBack)
          this.ledgers.violated(
            `replica ${ledger.id} writes term ${hardState.term} vote ${hardState.vote} after term ${ledger.term} vote ${ledger.vote}`,
          )
        ledger.term = hardState.term
        ledger.vote = hardState.vote
        ledger.commit = hardState.commit
      }
      // Configurations take effect when applied, so a restarted replica must know how far to apply before it campaigns.
      if (entries.length > 0 && ledger.commit < ledger.shownCommit)
        this.ledgers.violated(
          `replica ${ledger.id} writes entries with commit ${ledger.commit} and knows of ${ledger.shownCommit}`,
        )
      if (reset !== undefined) {
        const hash =
          group?.committed[reset.index] ?? group?.hashes.get(group.entryHash(reset.index, reset.term)) ?? 0
        if (hash === 0 && group !== null)
          this.ledgers.violated(
            `replica ${ledger.id} installs (${reset.index}, ${reset.term}), which was never seen`,
          )
        ledger.reset(reset.index, hash, reset.term)
        ledger.durableLast = 0
        ledger.isPulling = false
        if (reset.index > 1) this.ledgers.coverage.see('snapshotInstalled')
      }
      if (entries.length > 0) this.wrote(ledger, group, entries)
    }
  }

  /** A child of a doubling is marked as destroyed until it starts, and has promised nothing before. */
  private isUnborn({
    replica,
    configuration,
  }: {
    replica: number
    configuration?: Bytes | null | undefined
  }): boolean {
    const ledger = this.ledgers.ledgers.get(replica)
    const isMarked = configuration != null && decodeConfiguration(configuration).isDestroyed === true
    return isMarked && ledger?.hasStarted !== true
  }

  /** A child's log continues at the last entry of its parent. */
  private born(child: Configuration, { index, term }: { index: number; term: number }): void {
    const parent = this.ledgers.group(groupIdOf({ group: child.group >> 1, doublings: child.doublings! - 1 }))
    if (index !== parent.lastApplied)
      this.ledgers.violated(
        `a child of group ${parent.id} starts at ${index} instead of ${parent.lastApplied}`,
      )
    parent.children.set(child.group, { index, voters: child.confState.voters })
    const group = this.ledgers.group(groupIdOf(child))
    group.hashes.set(group.entryHash(index, term), bornHash(index, term))
    group.commit = Math.max(group.commit, index)
    group.stampMs = Math.max(group.stampMs, parent.stampMs)
    this.ledgers.coverage.see('shardSplit')
  }

  private wrote(ledger: ReplicaLedger, group: GroupTruth | null, entries: JournalRecord['entries']): void {
    const first = entries[0]!.index
    if (first > ledger.last + 1 && !ledger.isLost)
      this.ledgers.violated(`replica ${ledger.id} writes entry ${first} behind ${ledger.last}`)
    if (first <= ledger.last) {
      this.ledgers.coverage.see('tailReplaced')
      if (group !== null && ledger.changes.some(index => index >= first && index > group.commit))
        this.ledgers.coverage.see('changeOverwritten')
    }
    // Committed entries that the replica has must stay. A partitioned leader may harmlessly append to an older tail.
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
        this.ledgers.violated(
          `replica ${ledger.id} replaces the committed entry ${entry.index} of group ${group.id}`,
        )
      const expectedHash = group.entryHash(entry.index, entry.term)
      const known = group.hashes.get(expectedHash)
      if (known === undefined) group.hashes.set(expectedHash, hash)
      else if (known !== hash)
        this.ledgers.violated(
          `log matching: replica ${ledger.id} has another log up to (${entry.index}, ${entry.term}) of group ${group.id}`,
        )
    }
    if (group !== null && ledger.changes.filter(index => index > group.commit).length > 1)
      this.ledgers.violated(
        `replica ${ledger.id} has ${ledger.changes.length} uncommitted changes of configuration in group ${group.id}`,
      )
  }

  /**
   * With three or more clocks, a wrong one must have no effect, because all TTLs and sessions depend on the timestamps.
   */
  private noteStamp(ledger: ReplicaLedger, group: GroupTruth, { index, kind, data }: Entry): void {
    if (kind !== 'normal' || data.byteLength === 0) return
    const effects = headOf(asRead(data))
    if (effects !== null && effects.kind !== 'writes') return
    const decode = () => (isImageEntry(data) ? decodeImageEntry(data) : decodeEntry(asRead(data))[0]!)
    const { timestampMs } = effects === null ? decode() : readWrites(effects)
    const before = group.stampMs
    group.stampMs = Math.max(before, timestampMs)
    const voters = group.configurations.get(group.lastConfiguration)?.voters
    if (voters === undefined || voters.voters.length < 3 || voters.votersOutgoing.length > 0) return
    const latestMs = this.latestWallMs()
    if (timestampMs > before && timestampMs > latestMs + stampOffMsMax)
      this.ledgers.violated(
        `leader ${ledger.id} stamps entry ${index} of group ${group.id} ${Math.round(timestampMs - latestMs)} ms ahead of every right clock`,
      )
  }

  /** Recognizes the cluster's internal entries by their command names. */
  private noteOwn(data: Uint8Array): void {
    const text = Buffer.from(data.buffer, data.byteOffset, data.byteLength)
    if (text.includes(sweep.name)) this.ledgers.coverage.see('swept')
    if (text.includes(clock.name)) this.ledgers.coverage.see('clockWanted')
  }

  written(batch: readonly JournalRecord[]): void {
    for (const { replica, configuration } of batch) {
      const ledger = this.ledgers.ledgers.get(replica)
      if (ledger === undefined) continue
      ledger.hasStarted = true
      ledger.highestDurable = Math.max(ledger.highestDurable, ledger.last)
      if (configuration !== undefined && decodeConfiguration(configuration).quarantined !== undefined)
        ledger.isQuarantineNoted = true
      ledger.isWriteInFlight = false
      ledger.durableTerm = ledger.term
      ledger.durableVote = ledger.vote
      ledger.durableLast = ledger.last
    }
  }

  removing(replica: number): void {
    const ledger = this.ledgers.ledgers.get(replica)
    if (ledger === undefined) return
    ledger.isRemoving = true
    this.checkIsOut(ledger)
  }

  private checkIsOut(ledger: ReplicaLedger): void {
    const group = ledger.group === null ? undefined : this.ledgers.groups.get(ledger.group)
    if (group !== undefined && this.isSucceeded(group)) return
    if (group?.configurations.get(group.lastConfiguration)?.voters.members.includes(ledger.id))
      this.ledgers.violated(`replica ${ledger.id} is destroyed, a member of group ${group.id}`)
  }

  /** Whether a majority of each child has had the group's rows, so that the group is no longer needed. */
  private isSucceeded({ children }: GroupTruth): boolean {
    const hasQuorum = ({ index, voters }: { index: number; voters: readonly number[] }) =>
      2 * voters.filter(id => (this.ledgers.ledgers.get(id)?.highestDurable ?? 0) >= index).length >
      voters.length
    return children.size === 2 && [...children.values()].every(hasQuorum)
  }

  removed(replica: number): void {
    const ledger = this.ledgers.ledgers.get(replica)
    if (ledger === undefined) return
    ledger.isRemoved = true
    ledger.durableLast = 0
    if (ledger.isQuarantined) this.ledgers.coverage.see('corruptionRepaired')
  }

  crashed(node: string): void {
    for (const ledger of this.ledgers.on(node))
      if (ledger.isWriteInFlight) this.ledgers.coverage.see('crashInFlight')
  }

  /** Called when a process starts. Its journal must return everything that it had confirmed. */
  recovered(node: string, { journal, recovered, damage, torn }: OpenedJournal): void {
    if (torn !== null) this.ledgers.coverage.see('tornTail')
    if (damage.length > 0) this.ledgers.coverage.see('corruptionFound')
    const found = new Set<number>()
    for (const { replica, hardState, configuration, snapshotPoint, lastIndex, damaged } of recovered) {
      found.add(replica)
      if (this.isUnborn({ replica, configuration })) {
        this.ledgers.forget(replica)
        continue
      }
      const ledger = this.ledgers.ledger(replica, node)
      ledger.forgetProcess()
      ledger.damagedTo = damaged?.to ?? 0
      const noted = configuration === null ? null : decodeConfiguration(configuration)
      ledger.hasStarted ||= noted !== null
      ledger.highestDurable = Math.max(ledger.highestDurable, lastIndex)
      ledger.group ??= noted && groupIdOf(noted)
      // The note of a quarantine can survive a crash although its write was never confirmed.
      if (noted?.quarantined !== undefined) ledger.isQuarantineNoted = true
      if (damaged !== null) {
        ledger.isLost = true
        // If its checkpoint covers the damage, the replica continues with what survived of the write in flight.
        if (ledger.isWriteInFlight && damaged.to <= lastIndex + 1) {
          ledger.durableLast = Math.max(ledger.durableLast, Math.min(lastIndex, ledger.last))
          // The rest never was durable, and a later write without entries must not make it count as such.
          ledger.truncate(Math.max(ledger.base, ledger.durableLast))
          if (hardState.term >= ledger.durableTerm) {
            ledger.term = ledger.durableTerm = hardState.term
            ledger.vote = ledger.durableVote = hardState.vote
          }
        }
        continue
      }
      // Acknowledged data may be lost and the evidence overwritten, so the replica is silent forever. See `sent`.
      if (ledger.isQuarantineNoted) continue
      if (damage.length > 0) this.ledgers.coverage.see('corruptionHarmless')
      if (hardState.term < ledger.durableTerm)
        this.ledgers.violated(
          `replica ${replica} came back in term ${hardState.term} after ${ledger.durableTerm}`,
        )
      if (
        hardState.term === ledger.durableTerm &&
        ledger.durableVote !== 0 &&
        hardState.vote !== ledger.durableVote
      )
        this.ledgers.violated(
          `replica ${replica} came back with vote ${hardState.vote} in term ${hardState.term}, it had voted ${ledger.durableVote}`,
        )
      if (lastIndex < ledger.durableLast)
        this.ledgers.violated(
          `replica ${replica} came back with ${lastIndex} entries, ${ledger.durableLast} were durable`,
        )
      if (ledger.isWriteInFlight)
        this.ledgers.coverage.see(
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
    for (const ledger of this.ledgers.on(node)) {
      if (found.has(ledger.id) || ledger.isRemoved || ledger.isRemoving || ledger.isLost) continue
      if (ledger.durableTerm > 0 && damage.length === 0)
        this.ledgers.violated(`replica ${ledger.id} did not come back on ${node}`)
      ledger.isLost = true
    }
  }

  /** Reads the log from disk entry by entry, and continues the ledger from it. */
  private reread(
    ledger: ReplicaLedger,
    journal: OpenedJournal['journal'],
    point: { readonly index: number; readonly term: number },
    last: number,
  ): void {
    const group = ledger.group === null ? null : this.ledgers.group(ledger.group)
    const known = group?.committed[point.index] ?? group?.hashes.get(group.entryHash(point.index, point.term))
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
      // The log was damaged since it was opened, or the disk failed briefly. The replica will find out when it reads.
      ledger.isLost = true
      return
    }
    for (const entry of entries) {
      hash = entryHash(hash, entry)
      const expectedHash = group?.hashes.get(group.entryHash(entry.index, entry.term))
      if (expectedHash !== undefined && expectedHash !== hash)
        this.ledgers.violated(`replica ${ledger.id} came back with another entry ${entry.index} than it had`)
      if (entry.index <= before.durable && entry.index >= before.base) {
        if (before.hashes[entry.index - before.base] !== hash)
          this.ledgers.violated(
            `replica ${ledger.id} came back with another log up to ${entry.index} than was durable`,
          )
      }
      ledger.append(entry)
    }
  }

  /** Called when the node's disk is lost. */
  lost(node: string): void {
    for (const ledger of this.ledgers.on(node)) {
      ledger.isLost = true
      ledger.lostLast = Math.max(ledger.lostLast, ledger.durableLast)
      ledger.durableLast = 0
    }
  }
}
