import { productionConfig } from '../../src/raft/raft.ts'
import type { RaftSettings } from '../../src/shard/replica/replica-options.ts'

export const defaultRaftSettings: RaftSettings = {
  electionTicks: productionConfig.electionTick,
  heartbeatTicks: productionConfig.heartbeatTick,
}
