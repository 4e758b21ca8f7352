import type { RaftSettings } from '../../../src/cluster/shard/replica/replica-options.ts'
import { productionConfig } from '../../../src/core/raft/raft.ts'

export const defaultRaftSettings: RaftSettings = {
  electionTicks: productionConfig.electionTick,
  heartbeatTicks: productionConfig.heartbeatTick,
}
