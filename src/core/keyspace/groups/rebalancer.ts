/** Rebalances and timeouts of the groups whose partitions the server assigns: native ones, and those of Kafka's consumer protocol. */
import type { Keys } from '../keys.ts'
import { limits } from '../limits.ts'
import { type Consumer, consumerRows } from './kafka/rows.ts'
import { noteLeftStreams } from './offset-retention.ts'
import { hasRevocation, rebalance } from './rebalance.ts'
import type { GroupRow, MemberRow, Members } from './rows.ts'
import type { GroupStore } from './store.ts'

export class Rebalancer {
  private readonly keys: Keys
  private readonly store: GroupStore

  constructor(keys: Keys, store: GroupStore) {
    this.keys = keys
    this.store = store
  }

  /** Rebalances, and schedules a sweep at the deadline for any new revocations. The caller saves the row and the members. */
  rebalance(name: string, row: GroupRow, members: Members, consumers?: readonly Consumer[]): void {
    const { store } = this
    const before = row.streams
    let ids = [...members.keys()].sort()
    if (row.kafka !== undefined) {
      delete row.kafka.postponed
      const all = consumers ?? consumerRows(this.keys.rows, name).all()
      const votes = (wanted: string) => all.filter(({ assignor }) => assignor === wanted).length
      row.strategy = votes('range') > votes('uniform') ? 'range' : 'sticky'
      // A static member keeps its place in the order, and therefore its ranges, under a new ID.
      const placeOf = ({ id, instance }: Consumer) => (instance === null ? `1${id}` : `0${instance}`)
      ids = all.toSorted((a, b) => (placeOf(a) < placeOf(b) ? -1 : 1)).map(({ id }) => id)
    }
    if (rebalance(row, members, ids, store.nowMs))
      store.file(name, row, Math.min(row.filedMs, store.nowMs + limits.groupRevokeMs))
    noteLeftStreams(this.keys, name, row, before)
  }

  /** Removes members and reassigns their partitions. */
  remove(name: string, row: GroupRow, ids: readonly string[]): void {
    const members = this.store.loadMembers(name)
    for (const id of ids) {
      members.delete(id)
      this.store.removeMember(name, id)
    }
    this.rebalance(name, row, members)
    if (row.members === 0) this.store.setEmpty(name, row)
    this.store.save(name, row)
    this.store.saveMembers(name, members)
  }

  /**
   * Removes the members that have timed out, schedules the next sweep, and returns how many were late. The caller saves the row.
   *
   * If the shard has probably been unavailable, heartbeats could not be applied either. Members then get one grace period, which
   * keeps an election from dissolving every group.
   */
  expire(name: string, row: GroupRow): number {
    const { store } = this
    const { nowMs } = store
    const members = store.loadMembers(name)
    const late: string[] = []
    let graceMs: number = limits.groupGraceMs
    let nextMs = Number.MAX_SAFE_INTEGER
    for (const [id, member] of members) {
      const { lastMs, timeoutMs } = store.beatOf(name, id)
      const endsMs = Math.min(lastMs + timeoutMs, this.revocationEndMs(name, row, id, member))
      if (endsMs > nowMs) nextMs = Math.min(nextMs, endsMs)
      else {
        late.push(id)
        graceMs = Math.min(graceMs, timeoutMs)
      }
    }
    const wasUnavailable =
      row.kafka === undefined ? nowMs > row.filedMs + limits.groupSweepLateMs : this.silence(name) !== null
    row.isGraced = late.length > 0 && !row.isGraced && wasUnavailable
    if (row.isGraced) {
      for (const id of late) {
        const member = members.get(id)!
        if (member.revokedMs !== null) member.revokedMs = nowMs
      }
      store.saveMembers(name, members)
      store.file(name, row, Math.min(nextMs, nowMs + graceMs))
    } else if (late.length > 0) {
      if (late.length < members.size) store.file(name, row, nextMs)
      this.remove(name, row, late)
    } else store.file(name, row, nextMs)
    return late.length
  }

  /** Must precede the write of a Kafka member. The first to reach the group after an outage gives the others time to follow. */
  noteContact(name: string, row: GroupRow): void {
    const { store } = this
    const timeoutMs = this.silence(name)
    if (timeoutMs === null) return
    const untilMs = store.nowMs + Math.min(limits.groupGraceMs, timeoutMs)
    if (row.filedMs >= untilMs) return
    row.isGraced = true
    store.file(name, row, untilMs)
  }

  /** If all members have been silent for half of their timeouts, returns the shortest of those. */
  private silence(name: string): number | null {
    let shortestMs: number | null = null
    for (const { lastMs, timeoutMs } of this.store.beats(name)) {
      if (this.store.nowMs < lastMs + timeoutMs / 2) return null
      shortestMs = Math.min(shortestMs ?? Infinity, timeoutMs)
    }
    return shortestMs
  }

  private revocationEndMs(name: string, row: GroupRow, id: string, member: MemberRow): number {
    if (member.revokedMs === null) return Infinity
    if (row.kafka === undefined) return member.revokedMs + limits.groupRevokeMs
    if (!hasRevocation(member, member.generation)) return Infinity
    return member.revokedMs + consumerRows(this.keys.rows, name).get(id)!.rebalanceMs
  }
}
