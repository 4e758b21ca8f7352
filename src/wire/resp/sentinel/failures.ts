/**
 * What this node remembers of the failures of nodes. Every announcement disconnects all Sentinel clients, so a node that
 * keeps failing and recovering is announced once, and is avoided until it has served for `stableMs` without a failure.
 */
import type { NodeStatus } from '../../../cluster/node/control/ports.ts'
import type { Masters } from './masters.ts'

export const stableMs = 30_000

interface History {
  node: NodeStatus
  /** When it was last seen serving, and failing. */
  servedMs: number
  failedMs: number
  /** Why clients may be there that have not been notified: this node could have sent them, or only another one. */
  clients: 'sent' | 'possible' | 'none'
}

export class Failures {
  private readonly nodeId: string
  private readonly histories = new Map<string, History>()

  constructor(nodeId: string) {
    this.nodeId = nodeId
  }

  get isEmpty(): boolean {
    return this.histories.size === 0
  }

  /** The time since the node's last failure, up to `stableMs`. */
  stableForMs(nodeId: string, nowMs: number): number {
    return Math.min(stableMs, nowMs - (this.histories.get(nodeId)?.failedMs ?? -Infinity))
  }

  /** Call it with every view. */
  note(masters: Masters, nowMs: number): void {
    for (const node of masters.serving) {
      const history = this.historyOf(node)
      history.servedMs = nowMs
      if (masters.candidates.includes(node)) history.clients = 'sent'
      else if (history.clients === 'none') history.clients = 'possible'
    }
    for (const history of this.failing(masters)) history.failedMs = nowMs
    const own = this.histories.get(this.nodeId)
    if (own !== undefined && masters.isAtFault) own.failedMs = nowMs
  }

  /** Records that a client was sent to a node that is not known to serve. */
  noteGuess(node: NodeStatus): void {
    this.historyOf(node).clients = 'sent'
  }

  /**
   * Returns the nodes whose loss must be announced now. A node that fails again while it is avoided is among them only if it
   * stays down: a sentinel that has missed its earlier failure may have sent clients there, and may be gone itself.
   */
  takeLosses(masters: Masters, nowMs: number): NodeStatus[] {
    const lost: NodeStatus[] = []
    for (const history of this.failing(masters)) {
      const { node, clients, servedMs } = history
      if (clients === 'sent' || (clients === 'possible' && nowMs - servedMs >= stableMs)) {
        history.clients = 'none'
        lost.push(node)
      }
      const isMember = masters.status.nodes.some(({ nodeId }) => nodeId === node.nodeId)
      if (!isMember && history.clients === 'none') this.histories.delete(node.nodeId)
    }
    return lost
  }

  clear(): void {
    this.histories.clear()
  }

  private failing({ isInTouch, isAtFault, serving }: Masters): History[] {
    // To a node that is being cut off, the others seem to fail. It must not call their clients to itself.
    // One whose disk has just recovered still reports it as hung, and the others have announced that already.
    if (!isInTouch || isAtFault || serving.length === 0) return []
    const ids = new Set(serving.map(({ nodeId }) => nodeId))
    return [...this.histories.values()].filter(({ node }) => !ids.has(node.nodeId))
  }

  private historyOf(node: NodeStatus): History {
    const history = this.histories.get(node.nodeId) ?? {
      node,
      servedMs: -Infinity,
      failedMs: -Infinity,
      clients: 'none',
    }
    history.node = node
    this.histories.set(node.nodeId, history)
    return history
  }
}
