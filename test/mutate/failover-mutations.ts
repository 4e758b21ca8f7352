/** Mutations that lose no data, but make healthy shards wait for an election timeout (sim/failover.ts). */
import type { Mutation } from './mutations.ts'

const transfers = 'src/cluster/shard/loop/transfers.ts'

export const failoverMutations: readonly Mutation[] = [
  {
    name: 'transfer-to-dead-node',
    reason: 'A transfer starts without a response from the successor, so one to a dead node blocks writes.',
    file: transfers,
    find: 'raft.sendHeartbeat(id, context)',
    replace: 'raft.transferLeader(id)',
  },
  {
    name: 'silent-transfer-kept',
    reason: 'A transfer whose successor has gone silent blocks writes until the election timeout.',
    file: transfers,
    find: 'raft.abortTransfer()',
    replace: '',
  },
  {
    name: 'failed-transfer-not-reclaimed',
    reason: 'A successor that deposes the leader and then fails leaves the shard without one.',
    file: transfers,
    find: 'else if (before === replica.id)',
    replace: 'else if (before === none)',
  },
  {
    name: 'demoted-leader-awaited',
    reason:
      'A leader steps down by completing a move that it inherited, and the voters wait for their timeouts.',
    file: 'src/cluster/shard/loop/host.ts',
    find: 'if (isVacated) this.elections.campaign(replica)',
    replace: 'if (isVacated) void 0',
  },
]
