/** Turns an operator's move into the pins of its shard, and reports what has become of each pin. */

import { invalid } from '../../../base/errors.ts'
import { listText } from '../../../base/lib/plural.ts'
import { type ClusterMetadata, membersOf, type PinRecord } from '../../../core/metadata/metadata.ts'
import { pinnedNodes, pinsOf, rejection, type ShardPin } from '../../../core/metadata/placement.ts'
import type { Placement, ShardPlacement } from '../../../core/ring/placement.ts'
import { presentIds, requireNode, requireShard } from '../require.ts'
import type { MoveRequest, PinStatus } from './ports.ts'
import { placementMembers, type RebalanceInput, targetPlacement } from './rebalancer.ts'

type Input = Omit<RebalanceInput, 'movesMax'>

/** Returns all pins that the shard has after the move. Throws if the placement would not follow them. */
export function pinsAfterMove(input: Input, request: MoveRequest): ShardPin[] {
  const { metadata, isDown, isLost, isFull, hash64 } = input
  const { shard, role, to, from } = request
  checkRequest(metadata, request)
  const reject = (why: string) =>
    rejection(`move ${role === 'leader' ? 'the leader' : 'a replica'} of shard ${shard} to ${to}`, why)
  const { state } = metadata.nodes.find(({ nodeId }) => nodeId === to)!
  const holders = membersOf(metadata.shards.get(shard)!).map(({ node }) => node)
  if (state !== 'member') throw reject(`${to} is ${state}`)
  if (isDown(to)) throw reject(`${to} is down (rule nodes_up)`)
  if (isFull(to) && !holders.includes(to))
    throw reject(`the disk of ${to} is full or nearly full (rule disk_space)`)

  const before = pinsOf(metadata.pins ?? [], shard)
  const pinned = pinnedNodes(before)
  const targetWith = (after: readonly ShardPin[]) => {
    const others = (metadata.pins ?? []).filter(pin => pin.shard !== shard)
    const pins = [...others, ...after.map(pin => ({ ...pin, shard }))]
    return targetPlacement({ ...metadata, pins }, isLost, hash64).shards[shard]!
  }
  const target = targetWith(before)
  let after: ShardPin[]
  if (from === null) {
    const isReplaced = (pin: ShardPin) => pin.role === role && (role === 'leader' || pin.nodeId === to)
    after = [...before.filter(pin => !isReplaced(pin)), { nodeId: to, role }]
    if (pinnedNodes(after).length > target.replicas.length)
      throw reject(
        `all its replicas are pinned, to ${listText(pinned, 7)} (rule pins); move one with --from, or unpin it`,
      )
  } else {
    if (!holders.includes(from) && !pinned.includes(from)) {
      // The request is a repetition.
      if (pinned.includes(to)) return before
      throw reject(`${from} has no replica of it; its replicas are on ${listText(holders, 7)}`)
    }
    if (holders.includes(to) && target.replicas.includes(to) && target.replicas.includes(from))
      throw reject(`${to} already has a replica of it`)
    // A pin cannot exclude a node, so every replica is pinned. Otherwise the shard might give up another one.
    const isMember = (node: string) =>
      metadata.nodes.some(each => each.nodeId === node && each.state === 'member')
    const others = [...new Set([...pinned, ...holders, ...target.replicas])]
      .filter(node => node !== from && node !== to && isMember(node) && !isLost(node))
      .slice(0, target.replicas.length - 1)
    const nodes = [to, ...others].sort()
    after = [
      ...nodes.map(nodeId => ({ nodeId, role })),
      ...before.filter(pin => pin.role === 'leader' && nodes.includes(pin.nodeId)),
    ]
  }

  const result = targetWith(after)
  // An earlier pin that is already ignored does not count against this move.
  const wasIgnored = (pin: ShardPin) =>
    pin.nodeId !== to && pinned.includes(pin.nodeId) && !follows(target, pin)
  if (after.some(pin => !follows(result, pin) && !wasIgnored(pin))) {
    const members = placementMembers(metadata, isLost)
    const nodes = pinnedNodes(after).map(node => {
      const { zone, machine } = members.find(({ nodeId }) => nodeId === node) ?? {}
      return `${node} (${[zone, machine].filter(Boolean).join(', ') || 'no zone'})`
    })
    const domain = members[0]?.machine === undefined ? 'zone' : 'zone or machine'
    throw reject(`with ${listText(nodes, 7)}, one ${domain} would hold a majority of its voters (rule zones)`)
  }
  if (from !== null && result.replicas.includes(from))
    throw reject(`no other node can take the place of ${from}`)
  return after
}

function checkRequest(metadata: ClusterMetadata, { shard, role, to, from }: MoveRequest): void {
  requireShard(shard, metadata.settings.shardCount)
  if (from !== null && (role === 'leader' || from === to))
    throw invalid(
      `from '${from}'`,
      role === 'leader' ? 'none for a leader' : 'a node other than the destination',
    )
  for (const node of from === null ? [to] : [to, from]) requireNode(node, presentIds(metadata))
}

function follows({ replicas, leader }: ShardPlacement, { nodeId, role }: ShardPin): boolean {
  return role === 'leader' ? leader === nodeId : replicas.includes(nodeId)
}

export function pinStatus(
  pin: PinRecord,
  metadata: ClusterMetadata,
  target: Placement,
  leader: string | null,
): PinStatus {
  if (!follows(target.shards[pin.shard]!, pin)) return { ...pin, state: 'ignored' }
  // The record changes only when the operation closes, after the new replica has caught up.
  const replicas = membersOf(metadata.shards.get(pin.shard)!).map(({ node }) => node)
  return { ...pin, state: follows({ replicas, leader }, pin) ? 'placed' : 'pending' }
}
