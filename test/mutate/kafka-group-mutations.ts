/** One mutation for each safety rule of Kafka groups that the simulator reaches. */
import type { Mutation } from './mutations.ts'

const folder = 'src/core/keyspace/groups/kafka'

export const kafkaGroupMutations: readonly Mutation[] = [
  {
    name: 'kafka-old-generation-accepted',
    reason: 'A member that has missed a rebalance still commits, over the offsets of the new owner.',
    file: `${folder}/groups.ts`,
    find: 'request.generation === row.generation ?',
    replace: 'request.generation <= row.generation ?',
  },
  {
    name: 'kafka-follower-assigns',
    reason: 'The SyncGroup of a follower ends the rebalance without the assignments of the leader.',
    file: `${folder}/groups.ts`,
    find: "row.state === 'CompletingRebalance' && row.leader === member.id",
    replace: "row.state === 'CompletingRebalance'",
  },
  {
    name: 'kafka-commit-only-forward',
    reason: 'A commit of a lower offset is acknowledged and ignored.',
    file: `${folder}/groups.ts`,
    find: 'of request.offsets) this.store.putOffset(shared, offset)',
    replace:
      'of request.offsets) if (offset.offset > (this.store.offsetOf(shared, offset)?.offset ?? -1)) this.store.putOffset(shared, offset)',
  },
  {
    name: 'kafka-old-assignment-served',
    reason:
      'A member gets its assignment of the previous generation, and shares partitions with their new owner.',
    file: `${folder}/group.ts`,
    find: 'row.isAssigned = false',
    replace: '',
  },
  {
    name: 'kafka-static-member-not-fenced',
    reason: 'The old process of a static member stays in the group beside its replacement.',
    file: `${folder}/join.ts`,
    find: 'group.remove(old.id)',
    replace: '',
  },
  {
    name: 'kafka-static-member-loses-assignment',
    reason: 'A static member restarts without its partitions, and no member reads them.',
    file: `${folder}/join.ts`,
    find: 'rows.assignments.put(assignment, member.id)',
    replace: 'void assignment',
  },
  {
    name: 'kafka-heartbeat-ignored',
    reason: 'A heartbeat does not restart the session, and a healthy member is removed.',
    file: `${folder}/groups.ts`,
    find: 'this.store.beat(name, id, sessionMs)',
    replace: 'void [id, sessionMs]',
  },
  {
    name: 'kafka-rebalance-never-times-out',
    reason: 'A rebalance waits forever for a member that has crashed.',
    file: `${folder}/groups.ts`,
    find: 'if (row.isGraced !== true) group.expire()',
    replace: 'row.resumedMs = nowMs; group.completeJoinIfReady()',
  },
  {
    name: 'kafka-stall-counts',
    reason: 'The first heartbeat after a long script removes the members whose heartbeats wait behind it.',
    file: `${folder}/groups.ts`,
    find: 'if (stalledMs > 0) group.extendTimeouts(stalledMs)',
    replace: '',
  },
  {
    name: 'kafka-sweep-overtakes',
    reason: 'A sweep after a long script removes the members whose heartbeats are still queued.',
    file: `${folder}/groups.ts`,
    find: 'mayOvertake && !row.isGraced && group.isOverdue',
    replace: 'false',
  },
  {
    name: 'kafka-partition-has-two-owners',
    reason: 'A partition goes to the next member while its owner still lists it in its heartbeats.',
    file: `${folder}/consumers.ts`,
    find: ' && !kept.has(key)',
    replace: ' && kept.size >= 0',
  },
  {
    name: 'kafka-old-heartbeat-releases',
    reason: 'A heartbeat from before a revocation releases a partition that its sender has received since.',
    file: `${folder}/consumers.ts`,
    find: 'to !== null && to <= epoch',
    replace: 'to !== null && epoch > 0',
  },
  {
    name: 'kafka-grant-with-revocation',
    reason: 'One response takes partitions and grants others, and the client skips their committed offsets.',
    file: `${folder}/consumers.ts`,
    find: 'if (holding.from > member.generation) holding.from = row.generation + 1',
    replace: 'void holding',
  },
  {
    name: 'kafka-assignment-before-confirmation',
    reason:
      'A member that is still releasing partitions gets another assignment, which it may never confirm.',
    file: `${folder}/consumers.ts`,
    find: 'if (revokesFirst && wasRevoking) return',
    replace: '',
  },
  {
    name: 'kafka-old-epoch-commits',
    reason: 'A late commit replaces the offset of the next owner of its partition.',
    file: `${folder}/consumers.ts`,
    find: 'epoch === member.generation || wasHeld',
    replace: 'epoch <= member.generation || wasHeld',
  },
]
