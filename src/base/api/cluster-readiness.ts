/**
 * When a cluster is ready: it must tolerate the failures that its replication factor promises. The verdict, `health --wait`,
 * `rebalance --watch`, `dev start`, benchmarks and `startCluster` share this rule.
 */
import type { NodeStatus, StatusResponse } from '../gen/roundhouse/v1/admin.ts'
import { amount } from '../lib/plural.ts'
import { isDown } from './health/availability.ts'
import { votersFor, votersOnMachines } from './voters.ts'

const replicationFactorDefault = 3

/** The replicas of each shard in a cluster of `nodes` members. Those that do not vote are learners. */
export function expectedReplicas(nodes: number, factor = replicationFactorDefault) {
  return { replicas: Math.min(factor, nodes), voters: votersFor(factor, nodes) }
}

/** Like `expectedReplicas`, for members whose machines are known. */
export function expectedOn(nodes: readonly Pick<NodeStatus, 'machine'>[], factor?: number) {
  const { replicas, voters } = expectedReplicas(nodes.length, factor)
  const machines = nodes.map(({ machine = '' }) => machine)
  return { replicas, voters: votersOnMachines(machines, voters) }
}

/**
 * Says which shards tolerate fewer failures than they could with the members that are up, or returns null if there are none. This function
 * checks only the number of voters. Whether they are up and in sync is checked separately.
 */
export function missingVoters({ nodes, shards, meta, replicationFactor }: StatusResponse): string | null {
  const up = nodes.filter(node => node.state === 'alive' && !isDown(node))
  const votersOn = (some: typeof nodes) => expectedOn(some, replicationFactor).voters
  const promised = Math.floor(Math.max(0, Math.min(votersOn(up), votersOn(nodes)) - 1) / 2)
  const isShort = ({ failuresTolerated }: Shard, wanted: number) => (failuresTolerated ?? wanted) < wanted
  const count = shards.filter(shard => isShort(shard, promised)).length
  // The meta shard settles for three voters if that lets it survive the loss of a zone.
  const hasZones = new Set(nodes.map(({ zone }) => zone)).size >= 3
  const groups = [
    ...(count > 0 ? [`${count} of ${amount(shards.length, 'shard')}`] : []),
    ...(meta !== undefined && isShort(meta, Math.min(promised, hasZones ? 1 : 2)) ? ['the meta shard'] : []),
  ]
  if (promised === 0 || groups.length === 0) return null
  return `${groups.join(' and ')} would not survive the loss of ${amount(promised, 'node')} yet`
}

/** Returns null if the `running` nodes have joined and every shard has its replicas and a leader among them. */
export function notReadyReason(status: StatusResponse, running: readonly string[]): string | null {
  const { nodes, shards, meta, replicationFactor } = status
  const absent = running.find(id => !nodes.some(({ nodeId, state }) => nodeId === id && state === 'alive'))
  if (absent !== undefined) return `${absent} has not joined`
  if (shards.length === 0) return 'the cluster has no shards yet'
  const leaderless = [...(meta === undefined ? [] : [meta]), ...shards].find(
    ({ leader }) => !running.includes(leader),
  )
  if (leaderless !== undefined) return `shard ${leaderless.shardId} has no leader`
  const { replicas, voters } = expectedOn(nodes, replicationFactor)
  const short =
    shards.find(each => each.voters.length < voters || replicaCount(each) < replicas) ??
    (voters === 2 && meta?.voters.length === 1 ? meta : undefined)
  return short === undefined ? missingVoters(status) : describe(short)
}

/** Leaders are moved after their replicas, so leader transfers can remain when rebalancing is already idle. */
export function movingLeadersReason({ rebalance }: StatusResponse): string | null {
  const count = rebalance?.leadersToMove ?? 0
  return count === 0 ? null : `${amount(count, 'leader')} must still move`
}

/** Explains why a cluster counts as balanced although one node leads all shards. */
export function gatheredText(nodeId: string): string {
  return `the leaders stay together on ${nodeId}, which is faster until that node is saturated`
}

/** Returns null if the cluster is ready, and all moves and leader transfers have ended. */
export function unsettledReason(status: StatusResponse, running: readonly string[]): string | null {
  return movingReplicasReason(status, running) ?? movingLeadersReason(status)
}

/** Like `notReadyReason`, but also requires that no replica is being moved or is catching up. */
export function movingReplicasReason(status: StatusResponse, running: readonly string[]): string | null {
  const reason = notReadyReason(status, running)
  if (reason !== null) return reason
  const { replicas, voters } = expectedOn(status.nodes, status.replicationFactor)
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
