/**
 * JoinGroup and SyncGroup in a large classic group, without reading its other members. Every member sends them in each rebalance,
 * which would otherwise cost the square of the group's size.
 *
 * A shortcut applies only if the group's `tally` proves that the request changes neither the state nor another member, and then has
 * the result of the full path. It can leave the group's sweep earlier than necessary, but never later.
 */
import type { Keys } from '../../keys.ts'
import { type GroupRow, includesAll } from '../rows.ts'
import type { GroupStore } from '../store.ts'
import { exceedsLimits, holderOf, isEqual, memberOf } from './join.ts'
import { type JoinRequest, type JoinResult, rejected, waiting } from './messages.ts'
import { type KafkaGroupRow, type KafkaMember, type KafkaRows, kafkaRows } from './rows.ts'

export class Shortcuts {
  private readonly keys: Keys
  private readonly store: GroupStore

  constructor(keys: Keys, store: GroupStore) {
    this.keys = keys
    this.store = store
  }

  /** Returns null, and changes nothing, if the request needs the full path (join.ts). */
  join(name: string, shared: GroupRow, row: KafkaGroupRow, request: JoinRequest): JoinResult | null {
    const { tally } = row
    const { member: id, instance, admission, sessionMs } = request
    const nowMs = this.keys.logNowMs
    const rows = kafkaRows(this.keys.rows, name)
    if (tally === undefined || request.protocolType !== row.protocolType) return null
    const old = rows.members.get(id)
    const member = memberOf(request, old, nowMs)
    const pending = row.pending.filter(each => each.id !== id)
    const isPending = pending.length < row.pending.length
    const isPlain =
      old === undefined
        ? (isPending || admission !== 'known') &&
          (instance === null || !holderOf(rows.members.all(), instance))
        : !isPending &&
          isEqual([old.instance, old.rebalanceMs, old.reads], [instance, member.rebalanceMs, member.reads])
    if (!isPlain || !tally.protocols.every(protocol => member.protocols.includes(protocol))) return null
    const members = shared.members + Number(old === undefined)
    const metadataLength = tally.metadataLength + member.metadataLength - (old?.metadataLength ?? 0)
    if (exceedsLimits(members + pending.length, metadataLength)) return null

    if (old === undefined && admission === 'reserve') {
      row.pending = [...pending, { id, sinceMs: nowMs, sessionMs }]
      this.save(name, rows, shared, row, nowMs + sessionMs)
      return rejected('MEMBER_ID_REQUIRED')
    }
    if (row.state !== 'PreparingRebalance' || !includesAll(shared.streams, member.reads)) return null
    const joining = tally.joining + Number(old?.phase !== 'joining')
    const delayedUntilMs =
      old === undefined && row.delayedUntilMs !== 0 ? nowMs + request.delayMs : row.delayedUntilMs
    const isDelayed = delayedUntilMs > nowMs
    // The last member to join starts the generation.
    if (joining === members && pending.length === 0 && !isDelayed) return null
    row.pending = pending
    row.delayedUntilMs = delayedUntilMs
    row.tally = { joining, metadataLength, protocols: tally.protocols }
    shared.members = members
    rows.members.put(member, id)
    rows.metadata.put(
      request.protocols.map(each => each.metadata),
      id,
    )
    this.store.beat(name, id, sessionMs)
    this.save(name, rows, shared, row, isDelayed ? delayedUntilMs : Infinity)
    return waiting
  }

  /** Returns false, and changes nothing, if the request needs the full path. The group must not be preparing a rebalance. */
  sync(name: string, shared: GroupRow, row: KafkaGroupRow, member: KafkaMember): boolean {
    if (row.tally === undefined || (row.state !== 'Stable' && row.leader === member.id)) return false
    const rows = kafkaRows(this.keys.rows, name)
    rows.members.put({ ...member, phase: row.state === 'Stable' ? 'synced' : 'syncing' }, member.id)
    this.store.beat(name, member.id, member.sessionMs)
    this.save(name, rows, shared, row, Infinity)
    return true
  }

  /** `dueMs` is a deadline that the request has added. */
  private save(name: string, rows: KafkaRows, shared: GroupRow, row: KafkaGroupRow, dueMs: number): void {
    row.savedMs = this.keys.logNowMs
    rows.group.put(row)
    if (dueMs < shared.filedMs) this.store.file(name, shared, dueMs)
    this.store.save(name, shared)
  }
}
