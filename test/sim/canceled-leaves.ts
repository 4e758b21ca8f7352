/**
 * Cancels the removal of a node, at any time or while the request that completes it is on its way. If that is acknowledged, the
 * node must stay.
 */
import type { Prng } from '../../src/base/lib/prng.ts'
import type { SimCluster, SimMachine } from './sim-cluster.ts'

const waitMsMax = 3_000
const requestDelayMs = 300

type Execute = (
  command: string,
  request: { readonly state?: string },
  hops?: number,
  once?: object,
) => Promise<unknown>

export class CanceledLeaves {
  private readonly cluster: SimCluster
  private readonly random: Prng
  private leaver: SimMachine | null = null
  private staying: SimMachine | null = null

  constructor(cluster: SimCluster, random: Prng) {
    this.cluster = cluster
    this.random = random
    for (const machine of cluster.machines) this.attach(machine)
  }

  /** Call it for each new process. */
  attach({ node, clock }: SimMachine): void {
    if (node === null) return
    const controller = node.controller as unknown as { execute: Execute }
    const execute = controller.execute.bind(controller)
    controller.execute = (command, request, hops, once) => {
      if (command !== 'META.STATE' || request.state !== 'left' || this.leaver === null)
        return execute(command, request, hops, once)
      this.cancel()
      return new Promise<void>(resolve => clock.soon(requestDelayMs, resolve)).then(() =>
        execute(command, request, hops, once),
      )
    }
  }

  /** Call it once the leave is acknowledged. */
  leaving(leaver: SimMachine): void {
    this.leaver = leaver
    if (this.random.next() < 0.4) this.cluster.world.at(this.random.next() * waitMsMax, () => this.cancel())
  }

  /** Returns what is wrong after the cluster has settled, or null. */
  check(): string | null {
    return this.staying?.ended === 'left'
      ? `${this.staying.nodeId} has left, although that was canceled`
      : null
  }

  private cancel(): void {
    const { machines, coverage } = this.cluster
    const { leaver } = this
    this.leaver = null
    const { node, clock } = machines[this.random.below(machines.length)]!
    if (leaver === null || node?.isServing() !== true || clock.isPaused) return
    node.administration.cancelLeave(leaver.nodeId).then(
      () => {
        this.staying = leaver
        coverage.see('leaveCanceled')
      },
      () => {
        // The node has left, or the meta shard has no leader.
      },
    )
  }
}
