/**
 * Tracks whether an orchestrator is waiting to stop this node, as the Helm chart's preStop hook does while the node is
 * needed for a quorum. If it waits for every running node, the whole cluster is being stopped, and waiting protects no client.
 */
import { callOthers } from '../every-node.ts'
import { Component } from '../part.ts'
import type { NodeContext, OtherNodes } from '../routing/context.ts'

/** The hook calls every second, and stops the node five seconds after its last call. */
const leaseMs = 10_000
const peerTimeoutMs = 2_000

export class Termination extends Component<OtherNodes & Pick<NodeContext, 'clock'>> {
  private untilMs = Number.NEGATIVE_INFINITY

  get isPending(): boolean {
    return this.options.clock.now() < this.untilMs
  }

  /** Notes that this node is about to be stopped, and returns whether all other live nodes are too. */
  async announce(): Promise<boolean> {
    this.untilMs = this.options.clock.now() + leaseMs
    // A node that does not respond may still be serving clients.
    const responses = await callOthers(this.options, 'termination', {}, peerTimeoutMs)
    return responses.every(response => response?.isPending === true)
  }
}
