/**
 * The faults of the endurance run, in a fixed cycle. node1 is never restarted, so its process shows leaks. node2 is never
 * removed, so its directory shows what restarts leave behind. The third member is replaced in each cycle.
 */
import assert from 'node:assert/strict'
import { type Cluster, eventually } from '../support/cluster-harness.ts'
import { type NodeProcess, removeDirectory } from '../support/cluster-node.ts'

const settleMsMax = 300_000

export class Faults {
  private readonly cluster: Cluster
  /** The nodes that have been told to stop or to leave. */
  private readonly stopped = new Set<NodeProcess>()
  private readonly downMs: number
  private count = 0

  constructor(cluster: Cluster, downMs: number) {
    this.cluster = cluster
    this.downMs = downMs
  }

  /** Throws if a node has exited by itself. */
  assertAlive(): void {
    for (const node of this.cluster.nodes)
      assert.ok(node.isRunning || this.stopped.has(node), `${node.id} has exited by itself`)
  }

  /** Injects the next fault, and returns its description once the cluster has settled. */
  async next(): Promise<string> {
    const { cluster } = this
    const [second, third] = [cluster.node(2), cluster.awake[2]!]
    const cycle = [
      () => this.restart(second, 'kill'),
      () => this.add(),
      () => this.remove(third),
      () => this.restart(third, 'kill'),
      () => this.restart(second, 'stop'),
    ]
    const description = await cycle[this.count++ % cycle.length]!()
    await cluster.settled(settleMsMax)
    return description
  }

  private async restart(node: NodeProcess, how: 'kill' | 'stop'): Promise<string> {
    this.stopped.add(node)
    const { code } = await node[how]()
    if (how === 'stop') assert.equal(code, 0, `${node.id} exited with status ${code} after SIGTERM`)
    await new Promise(resolve => setTimeout(resolve, this.downMs))
    this.stopped.delete(node.start())
    return `${how === 'kill' ? 'killed' : 'stopped'} and restarted ${node.id}`
  }

  private async add(): Promise<string> {
    const node = (await this.cluster.add()).start()
    // Until its first replica is assigned, the cluster looks settled.
    await eventually(`${node.id} has replicas`, settleMsMax, async () => {
      const { nodes } = await this.cluster.status(this.cluster.node(1))
      return nodes.some(({ nodeId, replicas }) => nodeId === node.id && replicas > 0)
    })
    return `added ${node.id}`
  }

  private async remove(node: NodeProcess): Promise<string> {
    const { client } = this.cluster
    this.stopped.add(node)
    await eventually(`${node.id} may leave`, settleMsMax, () =>
      client.leave(this.cluster.node(1).address, node.id),
    )
    await eventually(`${node.id} has left`, settleMsMax, () => !node.isRunning)
    const { code } = await node.ended
    assert.equal(code, 0, `${node.id} exited with status ${code} while it was leaving`)
    removeDirectory(node.dataDir)
    return `removed ${node.id}`
  }
}
