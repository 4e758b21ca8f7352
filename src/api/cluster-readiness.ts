/** The conditions that the launchers of local clusters wait for: `dev start`, benchmarks, `startCluster` and the tests. */
import type { StatusResponse } from '../gen/roundhouse/v1/admin.ts'

const replicationFactorDefault = 3

/** The replicas of each shard in a cluster of `nodes` members. The number of voters is odd; the rest are learners. */
export function expectedReplicas(nodes: number, factor = replicationFactorDefault) {
  const replicas = Math.min(factor, nodes)
  return { replicas, voters: replicas % 2 === 1 ? replicas : Math.max(0, replicas - 1) }
}

/** Returns null if the `running` nodes have joined and every shard has its replicas and a leader among them. */
export function notReadyReason(
  { nodes, shards, meta, replicationFactor }: StatusResponse,
  running: readonly string[],
): string | null {
  const absent = running.find(id => !nodes.some(({ nodeId, state }) => nodeId === id && state === 'alive'))
  if (absent !== undefined) return `${absent} has not joined`
  if (shards.length === 0) return 'the cluster has no shards yet'
  const leaderless = [...(meta === undefined ? [] : [meta]), ...shards].find(
    ({ leader }) => !running.includes(leader),
  )
  if (leaderless !== undefined) return `shard ${leaderless.shardId} has no leader`
  const { replicas, voters } = expectedReplicas(nodes.length, replicationFactor)
  const short = shards.find(each => each.voters.length < voters || replicaCount(each) < replicas)
  return short === undefined ? null : describe(short)
}

/** Like `notReadyReason`, but also requires that no replica is being moved or is catching up. */
export function unsettledReason(status: StatusResponse, running: readonly string[]): string | null {
  const reason = notReadyReason(status, running)
  if (reason !== null) return reason
  const { replicas, voters } = expectedReplicas(status.nodes.length, status.replicationFactor)
  const moving = status.shards.find(each => each.voters.length > voters || replicaCount(each) > replicas)
  if (moving !== undefined) return describe(moving)
  const lag = status.lagging.find(({ nodeId }) => running.includes(nodeId))
  if (lag !== undefined) return `${lag.nodeId} is not in sync in shard ${lag.shardId}`
  const { state = 'idle', blockedBy = '' } = status.rebalance ?? {}
  return state === 'idle' ? null : `rebalancing is ${state} ${blockedBy}`.trim()
}

type Shard = StatusResponse['shards'][number]

const replicaCount = ({ voters, learners }: Shard) => voters.length + learners.length

const describe = ({ shardId, voters, learners }: Shard) =>
  `shard ${shardId} has ${voters.length} voters and ${learners.length} learners`
