/** The calls that show the cluster's state, and those that remove nodes, verify replicas and control rebalancing. */
import { nodeJson, pinJson, rebalanceJson, shardJson, statusJson } from '../../base/api/json/status.ts'
import { invalid } from '../../base/errors.ts'
import type { StatusResponse } from '../../base/gen/roundhouse/v1/admin.ts'
import type { ClusterStatus } from '../../cluster/node/control/ports.ts'
import { adminChange } from '../auth/operation.ts'
import type { AdminCalls } from './call.ts'
import { flag, list, nodeId as nodeIdParameter } from './parameters.ts'
import { blockerMessage, mapMessage, rebalanceMessage, statusMessage } from './status-messages.ts'

const view = (path: string, summary: string, json: (status: StatusResponse) => unknown) =>
  ({ method: 'GET', path, summary, json }) as const

const leaver = nodeIdParameter('node', 'The node ID, as in /nodes')
const isLeaving = ({ nodes }: ClusterStatus, node: string) =>
  nodes.some(({ nodeId, leaving }) => nodeId === node && leaving)

/** The actions of the call `rebalance` that change something. */
const rebalanceChanges = new Map([
  ['pause', { summary: 'Pauses rebalancing', event: 'rebalancing was paused' }],
  ['resume', { summary: 'Resumes rebalancing', event: 'rebalancing was resumed' }],
  ['full-speed', { summary: 'Stops moves from yielding to clients', event: 'moves were set to full speed' }],
  ['yield', { summary: 'Makes moves yield to clients again', event: 'moves were set to yield to clients' }],
])
const rebalanceActions = ['show', ...rebalanceChanges.keys()]

export const clusterCalls = {
  status: {
    need: 'status',
    audit: null,
    routes: [
      view('/status', 'Returns nodes, shards, leaders and rebalancing, as `status -o json` does', statusJson),
      view('/nodes', 'Returns the nodes of `/status`', ({ nodes }) => nodes.map(nodeJson)),
      view('/shards', 'Returns the shards of `/status`', ({ shards }) => shards.map(shardJson)),
      view('/rebalance', 'Returns the rebalancing part of `/status`', ({ rebalance }) =>
        rebalanceJson(rebalance!),
      ),
      view('/pins', 'Returns the pins of `/status`', ({ pins }) => pins.map(pinJson)),
    ],
    async run({ current }, node) {
      if (current === true) await node.placement.catchUp()
      return statusMessage(node.status())
    },
  },
  map: { need: 'status', audit: null, run: (_, node) => mapMessage(node.status()) },
  stats: {
    need: 'status',
    audit: null,
    run(_, node) {
      const cpu = process.cpuUsage()
      return {
        nodeId: node.nodeId,
        uptimeS: process.uptime(),
        cpuS: (cpu.user + cpu.system) / 1e6,
        rssBytes: BigInt(process.memoryUsage.rss()),
        counters: node.stats(),
      }
    },
  },
  checkStop: {
    need: 'status',
    audit: null,
    run: async ({ nodeId }, node) => ({ blockers: (await node.checkStop(nodeId)).map(blockerMessage) }),
  },
  leave: {
    need: 'admin',
    audit: ({ nodeId, otherNodeIds }) => ['leave', nodeId, ...otherNodeIds].join(' '),
    event({ nodeId, otherNodeIds }, node) {
      const status = node.status()
      const started = [...new Set([nodeId, ...otherNodeIds])].filter(each => !isLeaving(status, each))
      return started.length === 0
        ? null
        : adminChange(`the removal of ${started.join(', ')} was started`, ...started)
    },
    routes: [
      {
        method: 'POST',
        path: '/leaves/:node',
        summary: 'Starts moving the replicas of a node to the others, and then removes it',
        parameters: {
          nodeId: leaver,
          otherNodeIds: list('with', 'Other nodes that leave together with it, separated by commas', String),
          allowUnderReplicated: flag(
            'allow_under_replicated',
            'true proceeds even if fewer nodes remain than the replication factor',
          ),
          force: flag('force', 'true proceeds even if that breaks the rule on disk space, zones or pins'),
        },
        json: (_, { nodeId }) => ({ node_id: nodeId, leaving: true }),
      },
    ],
    async run({ nodeId, otherNodeIds, allowUnderReplicated, force = false }, node, { session }) {
      if (nodeId === '') throw invalid('node_id', 'a node ID')
      await node.administration.leave(nodeId, allowUnderReplicated, force, session, otherNodeIds)
      return {}
    },
  },
  cancelLeave: {
    need: 'admin',
    audit: ({ nodeId }) => `leave ${nodeId} --cancel`,
    event: ({ nodeId }, node) =>
      isLeaving(node.status(), nodeId) ? adminChange(`the removal of ${nodeId} was canceled`, nodeId) : null,
    routes: [
      {
        method: 'DELETE',
        path: '/leaves/:node',
        summary: 'Cancels the removal of a node',
        parameters: { nodeId: leaver },
        json: (_, { nodeId }) => ({ node_id: nodeId, leaving: false }),
      },
    ],
    async run({ nodeId }, node, { session }) {
      if (nodeId === '') throw invalid('node_id', 'a node ID')
      await node.administration.cancelLeave(nodeId, session)
      return {}
    },
  },
  replace: {
    need: 'admin',
    audit: ({ nodeId, replacement }) => `replace ${nodeId} ${replacement}`,
    event: ({ nodeId: dead, replacement }) =>
      dead === replacement
        ? adminChange(`the data directory of ${dead} was declared lost`, dead)
        : adminChange(`${dead} was declared lost and is replaced by ${replacement}`, dead, replacement),
    async run({ nodeId, replacement }, node, { session }) {
      if (nodeId === '' || replacement === '')
        throw invalid('replace', 'node IDs in both node_id and replacement')
      await node.administration.replace(nodeId, replacement, session)
      return {}
    },
  },
  verify: {
    need: 'admin',
    audit: ({ shardId }) => `verify ${shardId}`,
    async run({ shardId }, { administration }) {
      const { shard, index, verdict, replicas } = await administration.verify(shardId)
      return {
        shardId: shard,
        index: BigInt(index),
        verdict,
        replicas: replicas.map(({ node, replica, state, digest }) => ({
          nodeId: node,
          replica: BigInt(replica),
          state,
          rows: BigInt(digest?.count ?? 0),
          digest: digest === null ? '' : hex8(digest.sum) + hex8(digest.mixed),
        })),
      }
    },
  },
  rebalance: {
    need: 'admin',
    audit: ({ action }) => (action === 'show' ? null : `rebalance ${action}`),
    event({ action }, node) {
      const { state, isFullSpeed } = node.status().rebalance
      const possible = [state === 'paused' ? 'resume' : 'pause', isFullSpeed ? 'yield' : 'full-speed']
      return possible.includes(action) ? adminChange(rebalanceChanges.get(action)!.event) : null
    },
    routes: [...rebalanceChanges].map(([action, { summary }]) => ({
      method: 'POST',
      path: `/rebalance/${action}`,
      summary,
      fixed: { action },
      json: ({ rebalance }) => rebalanceJson(rebalance!),
    })),
    async run({ action }, node, { session }) {
      if (!rebalanceActions.includes(action)) throw invalid(`action '${action}'`, rebalanceActions.join(', '))
      const { administration } = node
      if (action === 'pause' || action === 'resume')
        await administration.pauseRebalance(action === 'pause', session)
      else if (action !== 'show') await administration.setRebalanceSpeed(action === 'full-speed', session)
      return { rebalance: rebalanceMessage(node.status().rebalance) }
    },
  },
} satisfies Partial<AdminCalls>

const hex8 = (value: number) => value.toString(16).padStart(8, '0')
