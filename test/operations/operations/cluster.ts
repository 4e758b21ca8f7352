/** Operations on nodes and placement. None of them may change any data. */

import { deepStrictEqual, equal } from 'node:assert/strict'
import { setTimeout as sleep } from 'node:timers/promises'
import { expectedReplicas, unsettledReason } from '../../../src/base/api/cluster-readiness.ts'
import { AdminClient, LeaveRequest } from '../../../src/base/gen/roundhouse/v1/admin.ts'
import { fetchStatus } from '../../../src/tools/cli/core/calls.ts'
import { eventually } from '../fault.ts'
import type { Member } from '../machines.ts'
import { withQuietClients } from '../quiet-clients.ts'
import type { Site } from '../site.ts'
import type { Operation, World } from '../world.ts'

const nodesMax = 4

/** Waits until the cluster has the members, the replication factor and the pins of the model, and nothing moves. */
export function settled(site: Site): Promise<void> {
  return eventually('the cluster does not settle', async () => {
    const status = await fetchStatus(site.node(site.addresses[0]!))
    const nodes = status.nodes.filter(each => each.state !== 'left')
    const ids = site.members.map(each => each.id)
    deepStrictEqual(new Set(nodes.map(each => each.nodeId)), new Set(ids))
    equal(status.replicationFactor, site.replicationFactor)
    deepStrictEqual(new Map(status.pins.map(each => [each.shardId, each.nodeId])), site.pins)
    equal(unsettledReason({ ...status, nodes }, ids), null)
    for (const [shard, node] of site.pins) {
      const { voters, learners } = status.shards[shard]!
      equal([...voters, ...learners].includes(node), true, `shard ${shard} is not on ${node}`)
    }
  })
}

/** Runs a subcommand that only shows the progress of a change, so that Ctrl-C does not stop the change. */
const follow = (world: World, line: string, ifRepeated = /^$/) =>
  world.run(line, { resume: () => line, ifRepeated })

export async function addNode({ site, note }: World): Promise<void> {
  const node = await site.cluster.add()
  note(`start ${node.id}`)
  await eventually('a node does not join', async () => {
    const { nodes } = await fetchStatus(site.node(node.address))
    equal(nodes.find(each => each.nodeId === node.id)?.state, 'alive')
  })
  site.members = [...site.members, node]
}

async function removeNode(world: World, node: Member): Promise<void> {
  const { site } = world
  const isPinned = [...site.pins.values()].includes(node.id)
  await follow(
    world,
    `leave ${node.id} --allow-under-replicated ${isPinned ? '--force' : ''}`,
    /has left|is not a member/,
  )
  site.members = site.members.filter(each => each !== node)
  for (const [shard, id] of site.pins) if (id === node.id) site.pins.delete(shard)
  await eventually('a node that has left keeps running', async () => equal(node.isRunning, false))
  await world.withoutClients(() => site.disconnect())
  await settled(site)
}

/** It is too slow to be chosen at random, so certain seeds have it once. */
export const replaceNodes: Pick<Operation, 'run'> = {
  run: world =>
    withQuietClients(world, async () => {
      for (const node of world.site.members) {
        await addNode(world)
        await removeNode(world, node)
      }
    }),
}

export const clusterOperations: Readonly<Record<string, Operation>> = {
  /** The next steps run while the data moves. */
  'add-node': {
    weight: 1,
    async run(world) {
      if (world.site.members.length < nodesMax) await addNode(world)
    },
  },

  leave: {
    weight: 1,
    async run(world, dice) {
      const { members } = world.site
      if (members.length > 1) await withQuietClients(world, () => removeNode(world, dice.pick(members)))
    },
  },

  /** Paused moves keep the node from leaving before the cancellation. */
  'cancel-leave': {
    weight: 0.7,
    async run(world, dice) {
      const { site } = world
      await settled(site)
      const { nodes } = await fetchStatus(site.node(site.addresses[0]!))
      const mayLeave = (id: string) =>
        nodes.some(each => each.nodeId === id && each.replicas > 0) && ![...site.pins.values()].includes(id)
      const node = dice.pickWhere(site.members, each => mayLeave(each.id))
      if (site.members.length === 1 || node === undefined) return
      await world.run('rebalance pause')
      const request = { nodeId: node.id, allowUnderReplicated: true }
      world.note(`Admin.Leave ${JSON.stringify(request)}`)
      await site
        .node(dice.pick(site.addresses))
        .call('read', AdminClient, admin => admin.leave, LeaveRequest.fromPartial(request))
      await sleep(dice.below(500))
      await world.run(`leave ${node.id} --cancel`)
      await world.run('rebalance resume')
      await settled(site)
    },
  },

  restart: {
    weight: 1.5,
    async run(world, dice) {
      const { members, replicationFactor } = world.site
      const node = dice.pick(members)
      if (dice.chance(0.5) && expectedReplicas(members.length, replicationFactor).voters >= 3) {
        await settled(world.site)
        await world.run(`can-stop ${node.id} --wait`)
      }
      await withQuietClients(world, async () => {
        world.note(`restart ${node.id}`)
        await node.stop()
        // An outgoing connection may have taken the port for a while.
        await eventually('a node does not restart', () => node.start())
        await world.run(`health --wait --nodes ${members.length}`)
      })
    },
  },

  pin: {
    weight: 1,
    async run(world, dice) {
      const { site } = world
      const [shard, node] = [dice.below(site.shardCount), dice.pick(site.members)]
      if (site.pins.delete(shard)) await world.run(`unpin ${shard}`)
      else {
        await follow(world, `move ${shard} ${node.id} ${dice.pick(['', '--leader'])}`)
        site.pins.set(shard, node.id)
      }
      await settled(site)
    },
  },

  'replication-factor': {
    weight: 1,
    async run(world, dice) {
      const factor = 1 + dice.below(3)
      await follow(world, `replication-factor ${factor} --yes --allow-under-replicated`)
      world.site.replicationFactor = factor
      await settled(world.site)
    },
  },
}
