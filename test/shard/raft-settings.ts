import { productionConfig } from '../../src/raft/raft.ts'
import type { RaftSettings } from '../../src/shard/replica/replica.ts'

export const defaultRaftSettings: RaftSettings = {
  electionTicks: productionConfig.electionTick,
  heartbeatTicks: productionConfig.heartbeatTick,
}
