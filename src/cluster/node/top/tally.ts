import type { TopView } from '../../../base/api/top.ts'
import { addCounts, HeavyRows, idOf } from './heavy-rows.ts'
import type { Access, Counts, Label, Row, Sample, SampledCall, TopQuery } from './ports.ts'
import { prefixOf } from './prefix.ts'

export const tallyLimits = {
  /** A row is undercounted by at most 0.2% of all accesses. */
  rowsMax: 1_024,
  /** The rows that a node reports. One that it leaves out has less than 0.4% of that node's accesses. */
  reportedMax: 256,
  clientNameBytesMax: 128,
} as const

/** Adds up the sampled calls for one query. */
export class Tally {
  private readonly query: TopQuery
  private readonly rows: HeavyRows
  private readonly total: Counts = { reads: 0, writes: 0, bytes: 0, timeUs: 0 }

  constructor(query: TopQuery) {
    this.query = query
    this.rows = new HeavyRows(query.sort, tallyLimits.rowsMax)
  }

  add(call: SampledCall): void {
    const { by, shard } = this.query
    const accesses = shard === undefined ? call.accesses : call.accesses.filter(each => each.shard === shard)
    if (accesses.length === 0) return
    const whole = rowOf(callLabel(by, call), call, accesses)
    addCounts(this.total, whole)
    if (by === 'client' || by === 'command') this.rows.add(whole)
    else this.addEach(call, accesses)
  }

  sample(elapsedMs: number): Sample {
    const rates = ({ reads, writes, bytes, timeUs }: Counts): Counts => ({
      reads: (1_000 * reads) / elapsedMs,
      writes: (1_000 * writes) / elapsedMs,
      bytes: (1_000 * bytes) / elapsedMs,
      timeUs: (1_000 * timeUs) / elapsedMs,
    })
    const rows = this.rows.heaviest(tallyLimits.reportedMax)
    return {
      total: rates(this.total),
      rows: rows.map(row => ({ label: row.label, shard: row.shard, ...rates(row) })),
    }
  }

  /** A call counts once for each row that it has used, however often. */
  private addEach(call: SampledCall, accesses: readonly Access[]): void {
    const { by } = this.query
    const groups = new Map<string, { label: Label; members: Access[] }>()
    for (const access of accesses) {
      const label = accessLabel(by, access)
      if (label === null) continue
      const id = idOf(label)
      if (groups.get(id)?.members.push(access) === undefined) groups.set(id, { label, members: [access] })
    }
    for (const { label, members } of groups.values()) {
      // A key of a large call is drawn only sometimes. A row that has many of its keys is drawn nearly always.
      const factor = by === 'key' && members.length === 1 ? call.accessWeight : 1
      this.rows.add(rowOf(label, call, members, factor))
    }
  }
}

/** The bytes and the time of a call are divided evenly among its accesses. */
function rowOf(label: Label, call: SampledCall, accesses: readonly Access[], factor = 1): Row {
  const { shard } = accesses[0]!
  const isWrite = accesses.some(each => each.isWrite)
  const calls = call.weight * factor
  const part = (call.weight * accesses.length) / call.accesses.length
  return {
    label,
    shard: accesses.every(each => each.shard === shard) ? shard : null,
    reads: isWrite ? 0 : calls,
    writes: isWrite ? calls : 0,
    bytes: part * call.bytes,
    timeUs: part * call.timeUs,
  }
}

function callLabel(by: TopView, { command, origin }: SampledCall): Label {
  if (by !== 'client') return { kind: 'command', name: command, database: 0 }
  const { client, clientName, user } = origin
  // A host has the same name on an IPv4 and on a dual-stack listener.
  const name = clientName.slice(0, tallyLimits.clientNameBytesMax) || client.replace(/^::ffff:|:\d+$/g, '')
  return { kind: 'client', name, database: 0, user: user ?? '' }
}

function accessLabel(by: TopView, { label, shard }: Access): Label | null {
  if (by === 'shard') return shard === null ? null : { kind: 'shard', name: String(shard), database: 0 }
  if (by !== 'prefix') return (label?.kind === 'stream') === (by === 'partition') ? label : null
  if (label?.kind !== 'key') return null
  return { kind: 'prefix', name: prefixOf(label.name), database: label.database, example: label.name }
}
