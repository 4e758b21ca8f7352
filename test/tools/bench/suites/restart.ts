/**
 * Restart times of one node of three with keys, a single node with keys, and a single node with streams (each of three
 * nodes would hold the same bytes). A node is killed during writes, so that its journal has entries that are not yet
 * checkpointed.
 */

import { shardOfSlot, slotOf } from '../../../../src/base/api/slot.ts'
import { ClusterNodeClient, CommandRequest } from '../../../../src/base/gen/clusterpb/cluster.ts'
import type { OwnCluster, OwnNode } from '../../../../src/tools/bench/own-cluster.ts'
import { keyPrefix } from '../../../../src/tools/bench/workload.ts'
import { spaceNeeded } from './disk-space.ts'
import { filling } from './growth.ts'
import { pause } from './pause.ts'
import { Records, recordBytes } from './records.ts'
import { type Context, eachOf, measure, type Suite, sizeText, withCluster } from './suite.ts'

interface Restart {
  readonly nodes: number
  readonly holds: string
  readonly how: 'stopped' | 'killed'
  /**
   * Time from the start until the node responds, until a linearizable read finds a key, and until one does in every
   * shard.
   */
  readonly responsesMs: number
  readonly readsMs: number | null
  readonly readsAllMs: number | null
  /** Time until the node serves a record from the middle of one partition, and of every partition. */
  readonly consumesMs: number | null
  readonly consumesAllMs: number | null
  /** Time until all nodes report that placement is complete. */
  readonly placedMs: number
}

/** The probes for a restarted node, one per shard or partition. */
interface Content {
  readonly holds: string
  readonly kind: 'keys' | 'records'
  readonly queries: readonly ((node: OwnNode) => Promise<boolean>)[]
  /** Writes until the signal aborts, even if the node fails. */
  write(until: AbortSignal): Promise<unknown>
}

const pollMs = 10
const restartMsMax = 300_000
const stopMsMax = 120_000
/** Duration of the writes before the kill. */
const writingMs = 2_000
/** Longer than the writes can last, because the kill ends them. */
const writingMsMax = 60_000

type Dataset = 'keys of three' | 'keys of one' | 'records of one'

export const restart: Suite = {
  name: 'restart',
  summary: 'Time to restart a node',
  spaceNeeded: ({ restartKeys, restartStreamBytes }) => {
    const ofRecords = restartStreamBytes === 0 ? 0 : spaceNeeded(1) + restartStreamBytes * 1.1
    return Math.max(spaceNeeded(3, restartKeys, filling.keyBytes + filling.valueBytes), ofRecords)
  },
  async run(context) {
    const { restartKeys, restartStreamBytes } = context.options
    const data: Restart[] = []
    const work = async (dataset: Dataset) => {
      const nodes = dataset === 'keys of three' ? 3 : 1
      const create = dataset === 'records of one' ? recordsOf : keysOf
      await withCluster(context, { nodes }, async cluster => {
        const content = await create(
          context,
          cluster,
          dataset === 'records of one' ? restartStreamBytes : restartKeys,
        )
        for (const how of ['killed', 'stopped'] as const)
          data.push({ nodes, holds: content.holds, how, ...(await again(context, cluster, content, how)) })
      })
    }
    const datasets: readonly Dataset[] = [
      ...(restartKeys > 0 ? (['keys of three', 'keys of one'] as const) : []),
      ...(restartStreamBytes > 0 ? (['records of one'] as const) : []),
    ]
    const missing = await eachOf(context, datasets, dataset => dataset, work)
    const seconds = (ms: number | null) => (ms === null ? null : ms / 1_000)
    return {
      tables: [
        {
          caption:
            'A node of one or three, 64 shards; s from the start of its process (files in the page cache as far as memory goes)',
          head: [
            ...['nodes', 'it holds', 'it was', 'it answers', 'a linearizable read', 'one in each shard'],
            ...['a record from the middle of a partition', 'of each partition', 'all is in place'],
          ],
          rows: data.map(each => [
            ...[each.nodes, each.holds, each.how, each.responsesMs / 1_000],
            ...[each.readsMs, each.readsAllMs, each.consumesMs, each.consumesAllMs].map(seconds),
            each.placedMs / 1_000,
          ]),
        },
      ],
      charts: [],
      notes: [
        'Killed: with -9, in the middle of writes. Of streams one node alone is measured: each of three would hold the same bytes.',
      ],
      missing,
      data,
    }
  },
}

/** Whether a linearizable read through this node succeeds and finds the key. */
async function reads(cluster: OwnCluster, { address }: OwnNode, key: string): Promise<boolean> {
  const request = CommandRequest.fromPartial({ command: 'GET', key })
  const response = await cluster.call(address, ClusterNodeClient, node => node.runCommand, request)
  return response.error === '' && response.response?.$case === 'value' && response.response.value.length > 0
}

async function keysOf(context: Context, cluster: OwnCluster, keys: number): Promise<Content> {
  await measure(context, cluster, { ...filling, workloads: ['get'], keys })
  const { shardCount } = await cluster.bench.map()
  const ofShard = new Map<number, string>()
  for (let number = 0; number < keys && ofShard.size < shardCount; number++) {
    const key = keyPrefix + String(number).padStart(filling.keyBytes - keyPrefix.length, '0')
    const shard = shardOfSlot(slotOf(Buffer.from(key)), shardCount)
    if (!ofShard.has(shard)) ofShard.set(shard, key)
  }
  return {
    holds: `${keys.toLocaleString('en')} keys of 100 B`,
    kind: 'keys',
    queries: [...ofShard.values()].map(key => (node: OwnNode) => reads(cluster, node, key)),
    write: until =>
      measure(
        context,
        cluster,
        { ...filling, workloads: ['set'], inFlight: [64], keys, durationMs: writingMsMax },
        until,
      ),
  }
}

async function recordsOf(context: Context, cluster: OwnCluster, bytes: number): Promise<Content> {
  const records = await Records.create(cluster)
  const startedMs = performance.now()
  await records.fill(bytes, context.print, context.signal)
  const seconds = (performance.now() - startedMs) / 1_000
  context.print(`${sizeText(records.bytes)} of records in ${seconds.toFixed(1)} s`)
  return {
    holds: `${sizeText(bytes)} of records of ${sizeText(recordBytes)} in ${records.partitions} partitions`,
    kind: 'records',
    queries: Array.from(
      { length: records.partitions },
      (_, partition) => () => records.hasMiddleOf(partition),
    ),
    write: () => records.writeUntilItDies(),
  }
}

/** Stops and restarts a node, then polls it until every probe succeeds. */
async function again(
  context: Context,
  cluster: OwnCluster,
  content: Content,
  how: Restart['how'],
): Promise<Omit<Restart, 'nodes' | 'holds' | 'how'>> {
  const { signal } = context
  context.print(`a node with ${content.holds} is ${how} and started again`)
  const { id } = cluster.nodes.at(-1)!
  if (how === 'killed') {
    const end = new AbortController()
    const writing = content.write(AbortSignal.any([signal, end.signal])).catch(() => {})
    await pause(writingMs, signal)
    await cluster.kill(id)
    end.abort()
    await writing
  } else if (!(await cluster.node(id).process.stop(stopMsMax)))
    throw new Error(`${id} does not stop within ${stopMsMax / 1_000} s`)
  const startedMs = performance.now()
  cluster.restart(id)
  const node = cluster.node(id)
  const since = async (holds: () => Promise<boolean>) => {
    while (!(await holds().catch(() => false))) {
      if (!node.process.isRunning) throw new Error(`${id} has ended:\n${node.process.lastLines()}`)
      if (performance.now() - startedMs > restartMsMax) throw new Error(`${id} does not come back`)
      await pause(pollMs, signal)
    }
    return performance.now() - startedMs
  }
  const responsesMs = await since(async () => (await cluster.bench.stats(node.address)) !== null)
  const responded = await Promise.all(content.queries.map(call => since(() => call(node))))
  await cluster.ready()
  const placedMs = performance.now() - startedMs
  const [first, all] = [Math.min(...responded), Math.max(...responded)]
  return content.kind === 'keys'
    ? { responsesMs, readsMs: first, readsAllMs: all, consumesMs: null, consumesAllMs: null, placedMs }
    : { responsesMs, readsMs: null, readsAllMs: null, consumesMs: first, consumesAllMs: all, placedMs }
}
