/**
 * One node's view of all members, including itself. The cluster metadata in the meta shard decides membership. Gossip
 * adds no members: it only carries the state of registered ones, each under its registered store id. A node with a
 * different store id has lost or swapped its volume and must not be treated as the same member.
 */
import { assert } from '../../base/lib/assert.ts'
import {
  compareLeads,
  compareRecords,
  compareVersions,
  incarnationMax,
  isSuspected,
  isWellFormed,
  type Leadership,
  type MemberDetails,
  type MemberRecord,
  type MemberState,
  noLoad,
} from './member.ts'

/** The most members in a cluster, and so the most records in a payload. */
export const membersMax = 1000

export interface Registration {
  readonly nodeId: string
  readonly storeId: string
  readonly peerAddress: string
  readonly clientAddress: string
  readonly zone: string
}

/** A change to the view. Load and leader hints change with every heartbeat and are not reported. */
export type Change =
  | { readonly kind: 'added'; readonly nodeId: string }
  | { readonly kind: 'removed'; readonly nodeId: string }
  | { readonly kind: 'state'; readonly nodeId: string; readonly from: MemberState; readonly to: MemberState }
  | { readonly kind: 'address'; readonly nodeId: string }
  /** This node raised its incarnation to override a suspicion or a record from an earlier run. */
  | { readonly kind: 'refuted'; readonly nodeId: string; readonly incarnation: number }
  | { readonly kind: 'ignored'; readonly nodeId: string; readonly reason: IgnoredBecause }

export type IgnoredBecause = 'unregistered' | 'store-mismatch' | 'malformed' | 'too-many'

export class View {
  private own: MemberRecord
  /** Registered members other than this node, in registration order, which is also the payload order. */
  private readonly others = new Map<string, MemberRecord>()
  private hints: Map<number, { nodeId: string; term: number }> | null = null

  /** `incarnation` should exceed that of earlier runs. If it does not, the first gossip response raises it. */
  constructor(
    self: Registration &
      Pick<
        MemberRecord,
        | 'incarnation'
        | 'redisClusterPort'
        | 'releaseLevel'
        | 'version'
        | 'backups'
        | 'memoryBytes'
        | 'startedMs'
      >,
  ) {
    this.own = { ...self, heartbeat: 0, state: 'joining', load: noLoad, leads: [] }
    assert(isWellFormed(this.own), `this node's own record is malformed: ${JSON.stringify(this.own)}`)
  }

  get self(): MemberRecord {
    return this.own
  }

  /** The number of members, including this node. */
  get size(): number {
    return this.others.size + 1
  }

  /** The other members, dead and left ones included. */
  otherMembers(): Iterable<MemberRecord> {
    return this.others.values()
  }

  member(nodeId: string): MemberRecord | undefined {
    return nodeId === this.own.nodeId ? this.own : this.others.get(nodeId)
  }

  /** All records, this node's first. */
  records(): MemberRecord[] {
    return [this.own, ...this.others.values()]
  }

  /**
   * Adds a member. A member known under the same store id is unchanged, except that its addresses are updated until
   * gossip has confirmed them. A different store id resets the record.
   */
  register(member: Registration): Change[] {
    if (member.nodeId === this.own.nodeId) return []
    const known = this.others.get(member.nodeId)
    const record: MemberRecord = {
      nodeId: member.nodeId,
      storeId: member.storeId,
      peerAddress: member.peerAddress,
      clientAddress: member.clientAddress,
      zone: member.zone,
      incarnation: 0,
      heartbeat: 0,
      state: 'joining',
      load: noLoad,
      leads: [],
    }
    if (known?.storeId === member.storeId) {
      if (known.incarnation > 0 || known.heartbeat > 0) return []
      return this.replace(known, { ...record, state: known.state })
    }
    assert(this.size < membersMax || known !== undefined, `more than ${membersMax} members are registered`)
    assert(isWellFormed(record), `a malformed member is registered: ${JSON.stringify(member)}`)
    this.others.set(member.nodeId, record)
    this.hints = null
    const added: Change = { kind: 'added', nodeId: member.nodeId }
    return known === undefined ? [added] : [{ kind: 'removed', nodeId: member.nodeId }, added]
  }

  unregister(nodeId: string): Change[] {
    if (!this.others.delete(nodeId)) return []
    this.hints = null
    return [{ kind: 'removed', nodeId }]
  }

  /** Raises this node's heartbeat. */
  beat(): void {
    this.own = { ...this.own, heartbeat: this.own.heartbeat + 1 }
  }

  /** Updates this node's own record. The state `left` is final. */
  update(changed: Partial<MemberDetails> & { readonly state?: 'alive' | 'leaving' | 'left' }): Change[] {
    const before = this.own
    assert(before.state !== 'left' || (changed.state ?? 'left') === 'left', 'this node has left the cluster')
    const isBack = before.state === 'leaving' && changed.state === 'alive'
    // When a leave is canceled, the higher incarnation overrides the "leaving" state known to other nodes.
    this.own = { ...before, ...changed, incarnation: before.incarnation + (isBack ? 1 : 0) }
    assert(isWellFormed(this.own), `this node's own record is malformed: ${JSON.stringify(this.own)}`)
    if (changesHints(before, this.own)) this.hints = null
    return differences(before, this.own)
  }

  /** Merges another node's record of a member. */
  merge(record: MemberRecord): Change[] {
    if (!isWellFormed(record)) return [{ kind: 'ignored', nodeId: record.nodeId, reason: 'malformed' }]
    const known = this.member(record.nodeId)
    if (known === undefined) return [{ kind: 'ignored', nodeId: record.nodeId, reason: 'unregistered' }]
    if (known.storeId !== record.storeId) {
      return [{ kind: 'ignored', nodeId: record.nodeId, reason: 'store-mismatch' }]
    }
    if (known === this.own) return this.mergeOwn(record)
    return compareRecords(record, known) > 0 ? this.replace(known, record) : []
  }

  /** Worsens a member's state at its present incarnation and heartbeat. */
  accuse(nodeId: string, state: 'suspect' | 'dead'): Change[] {
    const known = this.others.get(nodeId)
    assert(known !== undefined, `${nodeId} is suspected but is not a member`)
    return this.merge({ ...known, state })
  }

  /** The node that claims to lead `shard` in the highest term, ignoring dead and departed nodes. Only a hint. */
  leaderHint(shard: number): { nodeId: string; term: number } | null {
    this.hints ??= this.collectHints()
    return this.hints.get(shard) ?? null
  }

  /** Handles a peer's record of this node. It matters only if it is a suspicion, from an earlier run, or `left`. */
  private mergeOwn(record: MemberRecord): Change[] {
    const before = this.own
    if (record.state === 'left') {
      this.own = { ...before, state: 'left' }
      this.hints = null
      return differences(before, this.own)
    }
    const isAccusation = isSuspected(record.state) && record.incarnation >= before.incarnation
    const isOlderIncarnation = compareVersions(record, before) > 0
    if (before.state === 'left' || !(isAccusation || isOlderIncarnation)) return []
    if (record.incarnation === incarnationMax) {
      return [{ kind: 'ignored', nodeId: record.nodeId, reason: 'malformed' }]
    }
    this.own = { ...before, incarnation: record.incarnation + 1 }
    return [{ kind: 'refuted', nodeId: before.nodeId, incarnation: this.own.incarnation }]
  }

  private replace(before: MemberRecord, after: MemberRecord): Change[] {
    this.others.set(after.nodeId, after)
    if (changesHints(before, after)) this.hints = null
    return differences(before, after)
  }

  private collectHints(): Map<number, { nodeId: string; term: number }> {
    const hints = new Map<number, { nodeId: string; term: number }>()
    const offer = (nodeId: string, { shard, term }: Leadership) => {
      if (term > (hints.get(shard)?.term ?? -1)) hints.set(shard, { nodeId, term })
    }
    for (const record of this.records()) {
      if (!mayHint(record) || (record.shardEpoch ?? 0) !== (this.own.shardEpoch ?? 0)) continue
      for (const lead of record.leads) offer(record.nodeId, lead)
    }
    return hints
  }
}

const mayHint = ({ state }: MemberRecord) => state !== 'dead' && state !== 'left'

function changesHints(before: MemberRecord, after: MemberRecord): boolean {
  return (
    before.shardEpoch !== after.shardEpoch ||
    compareLeads(before.leads, after.leads) !== 0 ||
    mayHint(before) !== mayHint(after)
  )
}

function differences(before: MemberRecord, after: MemberRecord): Change[] {
  const { nodeId } = after
  const changes: Change[] = []
  if (before.state !== after.state)
    changes.push({ kind: 'state', nodeId, from: before.state, to: after.state })
  if (before.peerAddress !== after.peerAddress || before.clientAddress !== after.clientAddress) {
    changes.push({ kind: 'address', nodeId })
  }
  return changes
}
