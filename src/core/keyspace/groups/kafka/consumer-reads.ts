/** The reads of groups that use Kafka's consumer protocol. A heartbeat that changes nothing needs only `member`. */
import { type Bytes, toLatin1 } from '../../../../base/lib/bytes.ts'
import type { Keys } from '../../keys.ts'
import { consumerTimes } from '../../limits.ts'
import { byStream, type GroupRow, inOrder, type MemberRow, type Partition } from '../rows.ts'
import type { GroupStore } from '../store.ts'
import {
  type ConsumerGroupDescription,
  type ConsumerGroupState,
  epochs,
  type MemberRequest,
  type MemberStatus,
  type StreamPartitions,
} from './consumer-messages.ts'
import { findMember } from './join.ts'
import { type Identity, type Rejected, rejected } from './messages.ts'
import { assignorOf, type Consumer, consumerRows } from './rows.ts'

/** The generation of a static member that has left temporarily. It precedes every grant, so no revocation waits for the member. */
export const awayEpoch = 0

export function findConsumer({ rows }: Keys, name: string, identity: Identity): Consumer | Rejected {
  return findMember({ members: consumerRows(rows, name) }, identity)
}

export class ConsumerGroupReads {
  private readonly keys: Keys
  private readonly store: GroupStore

  constructor(keys: Keys, store: GroupStore) {
    this.keys = keys
    this.store = store
  }

  member(group: Bytes, request: MemberRequest): MemberStatus | Rejected {
    const { store } = this
    const name = toLatin1(group)
    const consumer = findConsumer(this.keys, name, request)
    if ('error' in consumer) return consumer
    const { id, instance, previousEpoch, ...settings } = consumer
    const { generation: epoch, ...summary } = store.memberSummary(name, id)
    if (request.epoch !== epoch && request.epoch !== previousEpoch) return rejected('FENCED_MEMBER_EPOCH')
    const { generation, filedMs, kafka } = store.load(name)!
    return {
      kind: 'member',
      epoch,
      settings,
      ...summary,
      assigned:
        request.showsAssignment || request.epoch !== epoch ? assignedTo(store.member(name, id)!) : null,
      isBehind: epoch < generation || kafka?.postponed !== undefined,
      // Heartbeats also apply the deadlines of other members, because the shard's own sweeps are seconds apart.
      renewalMs: Math.min(filedMs, store.beatOf(name, id).lastMs + consumerTimes(settings.sessionMs).renewMs),
    }
  }

  /** Returns undefined unless the last members of the group have used this protocol. */
  state(name: string): ConsumerGroupState | undefined {
    const row = this.store.load(name)
    return row?.kafka && this.stateOf(name, row)
  }

  /** Returns undefined as `state` does. */
  describe(group: Bytes): ConsumerGroupDescription | undefined {
    const name = toLatin1(group)
    const row = this.store.load(name)
    if (row?.kafka === undefined) return undefined
    const consumers = consumerRows(this.keys.rows, name).all()
    return {
      type: 'consumer',
      state: this.stateOf(name, row),
      epoch: row.generation,
      assignor: assignorOf(row.strategy),
      members: consumers.map(({ id, instance, clientId, host, rack, topics, pattern }) => {
        const member = this.store.member(name, id)!
        const kept = [...member.holds].filter(([, { to }]) => to === null)
        const target = listOf(inOrder(new Map<string, Partition>([...kept, ...member.awaits])))
        const isAway = member.generation === awayEpoch
        const epoch = isAway ? epochs.leaveTemporarily : member.generation
        const assigned = isAway ? target : assignedTo(member)
        return { member: id, instance, epoch, clientId, host, rack, topics, pattern, assigned, target }
      }),
    }
  }

  private stateOf(name: string, row: GroupRow): ConsumerGroupState {
    if (row.kafka?.postponed !== undefined) return 'Reconciling'
    for (const { generation, isRevoking, isAwaiting } of this.store.memberSummaries(name))
      if (isRevoking || isAwaiting || (generation !== row.generation && generation !== awayEpoch))
        return 'Reconciling'
    return row.members === 0 ? 'Empty' : 'Stable'
  }
}

function assignedTo({ holds, generation }: MemberRow): StreamPartitions {
  return listOf(inOrder(holds).filter(({ from, to }) => from <= generation && generation < (to ?? Infinity)))
}

function listOf(partitions: readonly Partition[]): StreamPartitions {
  return Array.from(byStream(partitions), ([stream, partitions]) => ({ stream, partitions }))
}
