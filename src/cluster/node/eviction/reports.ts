/**
 * Sends the reports on one database to the other nodes. A lost report costs only precision, so none is repeated. Uses go to every
 * replica of their shard, so that a new leader knows them too.
 */
import { Component } from '../part.ts'
import { callNode } from '../peer-methods.ts'
import type { NodeContext } from '../routing/context.ts'
import type { LimitedDatabase } from './limited-database.ts'
import { evictionLimits } from './limits.ts'

const useBytes = 6
const pauseMs = 10
/** A node that has restarted knows all sizes after this long. */
const repeatMs = 2_000
const requestTimeoutMs = 1_000

interface Peer {
  /** Pairs of a shard and a hash. */
  uses: number[]
  isDue: boolean
  isSending: boolean
}

export class Reports extends Component<NodeContext & { readonly database: LimitedDatabase }> {
  private peers = new Map<string, Peer>()
  /** The peers that have each shard, until the next tick. */
  private readonly holders = new Map<number, readonly Peer[]>()
  private sentMs = Number.NEGATIVE_INFINITY
  private isScheduled = false

  noteUse(shard: number, hash: number): void {
    let holders = this.holders.get(shard)
    if (holders === undefined) {
      holders = this.options.candidates(shard).flatMap(node => this.peers.get(node) ?? [])
      this.holders.set(shard, holders)
    }
    for (const { uses } of holders) if (uses.length < 2 * evictionLimits.unsentUsesMax) uses.push(shard, hash)
  }

  /** The unsent uses name the parents. */
  doubled(): void {
    this.holders.clear()
    for (const peer of this.peers.values()) peer.uses = []
  }

  tick(): void {
    const { nodeId: self, metadata, isDown, clock, database } = this.options
    const nodes = metadata()!.nodes.filter(
      ({ nodeId, state }) => nodeId !== self && state !== 'left' && !isDown(nodeId),
    )
    this.peers = new Map(
      nodes.map(({ nodeId }) => [
        nodeId,
        this.peers.get(nodeId) ?? { uses: [], isDue: true, isSending: false },
      ]),
    )
    this.holders.clear()
    const { news, isOver, isFull } = database
    const hasUses = [...this.peers.values()].some(({ uses }) => uses.length > 0)
    if (hasUses || news !== 'none' || (isOver && !isFull) || clock.now() - this.sentMs >= repeatMs)
      this.sendToAll()
  }

  sendIfUrgent(): void {
    const { clock, database } = this.options
    // Any other database has one shard, so no other node acts on its size.
    if (this.isScheduled || database.news !== 'urgent' || database.limit.database !== 0) return
    this.isScheduled = true
    clock.after(Math.max(0, Math.ceil(this.sentMs + pauseMs - clock.now())), () => {
      this.isScheduled = false
      this.sendToAll()
    })
  }

  private sendToAll(): void {
    this.sentMs = this.options.clock.now()
    this.options.database.noteReported()
    for (const [node, peer] of this.peers) {
      peer.isDue = true
      if (!peer.isSending) void this.send(node, peer)
    }
  }

  /** One request at a time keeps the reports in order. */
  private async send(node: string, peer: Peer): Promise<void> {
    const { nodeId, database } = this.options
    peer.isSending = true
    while (peer.isDue) {
      peer.isDue = false

      const { ceilingBytes } = database
      const hasCeiling = Number.isFinite(ceilingBytes)
      const report = {
        node: nodeId,
        ...(hasCeiling && { ceilingBytes }),
        database: database.limit.database,
        shards: database.report(),
        uses: encodeUses(peer.uses),
      }
      peer.uses = []
      if (hasCeiling || report.shards.length + report.uses.length > 0)
        await callNode(this.options, node, 'database-report', report, requestTimeoutMs).catch(() => {})
    }
    peer.isSending = false
  }
}

function encodeUses(pairs: readonly number[]): string {
  const bytes = Buffer.allocUnsafe((pairs.length / 2) * useBytes)
  for (let i = 0, at = 0; i < pairs.length; i += 2)
    at = bytes.writeInt32LE(pairs[i + 1]!, bytes.writeUInt16LE(pairs[i]!, at))
  return bytes.toString('base64')
}

export function visitUses(uses: string, visit: (shard: number, hash: number) => void): void {
  const bytes = Buffer.from(uses, 'base64')
  for (let at = 0; at + useBytes <= bytes.length; at += useBytes)
    visit(bytes.readUInt16LE(at), bytes.readInt32LE(at + 2))
}
