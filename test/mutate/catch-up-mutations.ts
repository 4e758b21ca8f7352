/** Mutations of the rules that bring a lagging replica back in sync, and of the stop check. catch-up.ts and full-disks.ts in test/sim catch them. */
import type { Mutation } from './mutations.ts'

export const catchUpMutations: readonly Mutation[] = [
  {
    name: 'full-follower-blocks-deletes',
    reason:
      'A full follower drops a write although its shard needs it, so no deletion commits behind that write.',
    file: 'src/cluster/shard/loop/full-disk.ts',
    find: '!hasQuorumWithout(configuration, freeSpace, node => freeSpace.isNearlyFull(node))',
    replace: 'false',
  },
  {
    name: 'full-sender-drops-log',
    reason: 'A nearly full node drops the entries that follow its snapshot, so a move under load never ends.',
    file: 'src/cluster/shard/upkeep/compactor.ts',
    find: 'journal.bytesAfter(replica.id, index) < freeSpace!.freeBytes()',
    replace: 'false',
  },
  {
    name: 'nothing-retained-for-absent',
    reason:
      'The journal drops entries that an absent member needs although it has room, so a short outage costs a snapshot.',
    file: 'src/cluster/shard/upkeep/compactor.ts',
    find: 'checkpointOf(replica) - this.limits.neededEntriesMax',
    replace: 'checkpointOf(replica)',
  },
  {
    name: 'follower-retains-nothing',
    reason: 'Only the leader retains entries for an absent member, so a change of leader costs a snapshot.',
    file: 'src/core/raft/raft.ts',
    find: 'message.logTerm = this.retention.neededAfter',
    replace: 'message.logTerm = this.log.lastIndex()',
  },
  {
    name: 'protection-ends-with-snapshot',
    reason:
      'The entries after a snapshot are retained only until it is installed, so steady writes cause another one.',
    file: 'src/cluster/shard/catch-up/catch-up.ts',
    find: 'if (follower.isCatchingUp && (',
    replace: 'if (follower.snapshotBytesLeft > 0 && (',
  },
  {
    name: 'writers-never-slowed',
    reason:
      'Writers that outrun a follower are not slowed, so it never catches up and the journal grows without a limit.',
    file: 'src/cluster/shard/catch-up/catch-up.ts',
    find: 'return throttle ?? this.nodeBudget',
    replace: 'return this.nodeBudget',
  },
  {
    name: 'own-records-not-reused',
    reason: 'A snapshot sends the records that the receiver already has.',
    file: 'src/base/transfer/download.ts',
    find: 'await staged.reuse()',
    replace: '0',
  },
  {
    name: 'stop-check-ignores-lag',
    reason: 'The stop check counts every voter that is up, so a rolling restart stops a shard.',
    file: 'src/cluster/node/control/stop-check.ts',
    find: 'isUp(voter) && known.sync.inSync.includes(voter)',
    replace: 'isUp(voter)',
  },
  {
    name: 'stop-check-trusts-leader',
    reason: 'The stop check counts a voter that has just stopped, because its leader has not noticed yet.',
    file: 'src/cluster/node/control/stop-check.ts',
    find: 'isUp(voter) && known.sync.inSync.includes(voter)',
    replace: 'known.sync.inSync.includes(voter)',
  },
]
