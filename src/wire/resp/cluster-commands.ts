/** CLUSTER, which Redis Cluster clients use to find the node for a key. */

import { slotCount, slotOf } from '../../base/api/slot.ts'
import { toLatin1 } from '../../base/lib/bytes.ts'
import { splitAddress } from '../../base/net/address.ts'
import type { ClusterStatus } from '../../cluster/node/control/ports.ts'
import type { RedisValue } from '../../core/commands/redis/value.ts'
import { advertisedAddress } from '../shared/advertised.ts'
import type { RespClient } from './client.ts'
import { type ClusterMap, type MapNode, rangesText } from './cluster-map.ts'
import {
  container,
  describe,
  type OwnCommand,
  plain,
  type Run,
  unknownSubcommand,
  wrongArity,
} from './own-command.ts'
import { array, integer, ok, RespError, text } from './values.ts'

const cluster: Run<RedisValue> = (client, [first, ...args]) => {
  const { map } = client.dispatcher
  if (client.mode !== 'cluster') throw new RespError('ERR This instance has cluster support disabled')
  const nodes = map.all()
  switch (toLatin1(first!).toUpperCase()) {
    case 'SLOTS':
      return slots(nodes, client)
    case 'SHARDS':
      return array(nodes.filter(node => node.isUp || node.ranges.length > 0).map(node => shard(node, client)))
    case 'NODES':
      return text(nodes.map((node, i) => `${line(node, i === 0, map, client)}\n`).join(''))
    case 'INFO':
      return text(info(nodes, map, client.dispatcher.options.node.status()))
    // Every node is a master without replicas, and so a shard of its own to Redis clients.
    case 'MYID':
    case 'MYSHARDID':
      return text(nodes[0]?.redisId ?? '')
    case 'KEYSLOT':
      if (args.length !== 1) wrongArity('cluster|keyslot')
      return integer(slotOf(args[0]!))
  }
  return unknownSubcommand('CLUSTER', first)
}

/**
 * The reply to CLUSTER SLOTS. Unlike NODES and SHARDS, it cannot list a master without slots, and redis-py and ioredis forget a node that
 * the reply omits. A node has no slots if no shard is left for it to borrow, or if it is unreachable. Such nodes are listed as replicas,
 * but only of the last slot, because they would redirect a client that reads from replicas.
 */
function slots(nodes: readonly MapNode[], client: RespClient): RedisValue {
  const all = nodes
    .flatMap(node => node.ranges.map(([from, to]) => ({ from, to, nodes: [node] })))
    .sort((a, b) => a.from - b.from)
  // With `useReplicas`, node-redis waits for a connection to every replica, even a dead one. It remembers its root nodes anyway.
  const needsContacts = !client.library.name.startsWith('node-redis')
  const others = nodes.filter(({ isContact, ranges }) => needsContacts && isContact && ranges.length === 0)
  const last = all.at(-1)
  if (last !== undefined && others.length > 0) {
    all.push({ from: last.to - 1, to: last.to, nodes: [...last.nodes, ...others] })
    last.to--
  }
  const endpoint = (node: MapNode) =>
    array([text(hostFor(client, node)), integer(node.port), text(node.redisId), array([])])
  return array(
    all
      .filter(({ from, to }) => from < to)
      .map(({ from, to, nodes }) => array([integer(from), integer(to - 1), ...nodes.map(endpoint)])),
  )
}

function shard(node: MapNode, client: RespClient): RedisValue {
  const host = hostFor(client, node)
  const facts: readonly (readonly [string, RedisValue])[] = [
    ['id', text(node.redisId)],
    ['port', integer(node.port)],
    ['ip', text(host)],
    ['endpoint', text(host)],
    ['role', text('master')],
    ['replication-offset', integer(0)],
    ['health', text(node.isUp ? 'online' : 'fail')],
  ]
  const about = { kind: 'map', items: facts.flatMap(([name, value]) => [text(name), value]) } as const
  const ranges = array(node.ranges.flatMap(([from, to]) => [integer(from), integer(to - 1)]))
  return { kind: 'map', items: [text('slots'), ranges, text('nodes'), array([about])] }
}

/** `<id> <ip:port@busport> <flags> <master> <ping-sent> <pong-recv> <epoch> <link> <slots> …`. There is no bus, so its port is 0. */
function line(node: MapNode, isMyself: boolean, { epoch }: ClusterMap, client: RespClient): string {
  const address = `${hostFor(client, node)}:${node.port}@0`
  const flags = `${isMyself ? 'myself,' : ''}master${node.isUp ? '' : ',fail'}`
  const link = node.isUp ? 'connected' : 'disconnected'
  const ranges = rangesText(node)
  return [node.redisId, address, flags, '-', 0, node.lastContactAtMs, epoch, link, ...ranges].join(' ')
}

function info(nodes: readonly MapNode[], { epoch }: ClusterMap, { shards }: ClusterStatus): string {
  const countSlots = (ranges: MapNode['ranges']) => ranges.reduce((sum, [from, to]) => sum + to - from, 0)
  const assigned = countSlots(nodes.flatMap(({ ranges }) => ranges))
  const led = countSlots(shards.filter(({ leader }) => leader !== null).map(shard => shard.slots))
  const facts = {
    cluster_enabled: 1,
    // As with `cluster-require-full-coverage no`: a shard without a leader does not stop the others.
    cluster_state: led > 0 ? 'ok' : 'fail',
    cluster_slots_assigned: assigned,
    cluster_slots_ok: led,
    // A slot has a leader or it does not; there is no suspected state.
    cluster_slots_pfail: 0,
    cluster_slots_fail: slotCount - led,
    cluster_known_nodes: nodes.length,
    cluster_size: nodes.filter(({ ranges }) => ranges.length > 0).length,
    cluster_current_epoch: epoch,
    cluster_my_epoch: epoch,
  }
  return Object.entries(facts)
    .map(([name, value]) => `${name}:${value}\r\n`)
    .join('')
}

/** The host at which this client can reach the node. */
export function hostFor({ connection }: RespClient, node: MapNode): string {
  return splitAddress(advertisedAddress(node, connection.addressKind)).host
}

export function movedError(client: RespClient, slot: number, node: MapNode): RespError {
  return new RespError(`MOVED ${slot} ${hostFor(client, node)}:${node.port}`)
}

const of = (text: string, summary: string) => describe(text, 'cluster', summary)

export const clusterCommands: readonly OwnCommand[] = [
  container(
    of('cluster -2 0 0 0', 'Returns the mapping of slots to nodes'),
    'INFO KEYSLOT MYID MYSHARDID NODES SHARDS SLOTS',
    cluster,
  ),
  plain(of('readonly 1 0 0 0 loading stale fast', 'No-op: every read is linearizable'), () => ok),
  plain(of('readwrite 1 0 0 0 loading stale fast', 'No-op: the opposite of READONLY'), () => ok),
  plain(of('asking 1 0 0 0 fast', 'No-op: every node serves every slot'), () => ok),
]
