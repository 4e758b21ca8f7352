/** The Roundhouse side of a comparison, on an existing or temporary cluster. Each call goes to its key's leader. */

import { CommandService } from '../../../base/api/command-service.ts'
import { shardOfSlot, slotOf } from '../../../base/api/slot.ts'
import { CommandRequest, CommandResponse, Read } from '../../../base/gen/clusterpb/cluster.ts'
import type { MapResponse } from '../../../base/gen/roundhouse/v1/admin.ts'
import { partsOf } from '../../../base/lib/lists.ts'
import { NodeConnection } from '../node-connection.ts'
import { OwnCluster, type OwnClusterOptions } from '../own-cluster.ts'
import type { BenchCluster } from '../shared/ports.ts'
import { type CallName, pageKeys } from './ports.ts'
import type { NodeReading, Side, SideNode } from './side.ts'

const keysPerDelete = 100
const deleteMsMax = 10_000

function commandOf(command: string, [key, ...args]: readonly (string | Uint8Array)[]): Uint8Array {
  const request = CommandRequest.create()
  request.command = command
  request.key = String(key)
  request.args = args.map(each => Buffer.from(each))
  return CommandRequest.encode(request).finish()
}

export class RoundhouseSide implements Side {
  readonly name = 'roundhouse'
  readonly version: string
  private readonly cluster: BenchCluster
  private readonly own: OwnCluster | null
  private map: MapResponse
  private readonly clients = new Map<string, NodeConnection>()

  private constructor(cluster: BenchCluster, own: OwnCluster | null, map: MapResponse) {
    this.cluster = cluster
    this.own = own
    this.map = map
    this.version = `${map.shardCount} shards`
  }

  static async start(options: OwnClusterOptions): Promise<RoundhouseSide> {
    const own = await OwnCluster.start(options)
    try {
      return new RoundhouseSide(own.bench, own, await own.bench.map())
    } catch (error) {
      await own.stop()
      throw error
    }
  }

  static async running(cluster: BenchCluster): Promise<RoundhouseSide> {
    return new RoundhouseSide(cluster, null, await cluster.map())
  }

  get nodes(): readonly SideNode[] {
    return this.map.nodes
      .filter(node => node.clientAddress !== '' && node.state !== 'left')
      .map(node => ({ id: node.nodeId, address: node.clientAddress }))
  }

  leaderOf(key: string): string | null {
    const leader = this.map.leaders[this.shardOf(key)] ?? ''
    return this.map.nodes.some(node => node.nodeId === leader) ? leader : null
  }

  async refreshLeaders(): Promise<void> {
    this.map = await this.cluster.map()
  }

  keysLedBy(nodeId: string, max: number): readonly string[] {
    const byShard = new Map<number, string>()
    const led = this.map.leaders.filter(leader => leader === nodeId).length
    for (let number = 0; byShard.size < Math.min(max, led); number++) {
      const key = `bench:kill${number}`
      const shard = this.shardOf(key)
      if (this.map.leaders[shard] === nodeId && !byShard.has(shard)) byShard.set(shard, key)
    }
    return [...byShard.values()]
  }

  path(): string {
    return CommandService.runCommand.path
  }

  message(call: CallName, key: string, value: Uint8Array): Uint8Array {
    if (call === 'list') return commandOf('KEY.LIST', ['FROM', key, 'LIMIT', String(pageKeys)])
    const request = CommandRequest.create()
    request.command = call === 'set' ? 'SET' : 'GET'
    request.key = key
    request.args = call === 'set' ? [Buffer.from(value.buffer, value.byteOffset, value.length)] : []
    request.read = Read.LINEARIZABLE
    return CommandRequest.encode(request).finish()
  }

  fill(entries: Parameters<Side['fill']>[0]): ReturnType<Side['fill']> {
    return [this.path(), commandOf('MSET', entries.flat())]
  }

  keysIn(response: Uint8Array): number {
    const { response: reply } = CommandResponse.decode(response)
    return reply?.$case === 'list' ? reply.value.list.length : 0
  }

  client(nodeId: string): NodeConnection {
    const known = this.clients.get(nodeId)
    if (known !== undefined) return known
    const node = this.nodes.find(each => each.id === nodeId)
    if (node === undefined) throw new Error(`unknown node ${nodeId}`)
    const client = new NodeConnection(node.address, this.cluster.security)
    this.clients.set(nodeId, client)
    return client
  }

  read(): Promise<readonly (NodeReading | null)[]> {
    return Promise.all(
      this.nodes.map(async ({ id, address }) => {
        const stats = await this.cluster.stats(address)
        if (stats === null) return null
        return { nodeId: id, cpuS: stats.cpuS, syncs: stats.counters.journal_fsyncs ?? null }
      }),
    )
  }

  async kill(nodeId: string): Promise<void> {
    if (this.own === null) throw new Error('cannot kill a node of an existing cluster')
    await this.own.kill(nodeId)
  }

  async restart(nodeId: string): Promise<void> {
    this.own?.restart(nodeId)
    await this.own?.ready()
    await this.refreshLeaders()
  }

  async stop(): Promise<void> {
    for (const client of this.clients.values()) client.close()
    await this.own?.stop()
  }

  /** Deletes the benchmark's keys from an existing cluster. */
  async remove(keys: readonly string[]): Promise<void> {
    const node = this.nodes[0]!
    for (const part of partsOf(keys, keysPerDelete))
      await this.client(node.id).call(this.path(), commandOf('DEL', part), deleteMsMax)
  }

  shardOf(key: string): number {
    return shardOfSlot(slotOf(Buffer.from(key)), this.map.shardCount)
  }
}
