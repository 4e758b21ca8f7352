/**
 * Follows the cluster's membership for as long as the client is open, however few calls it makes. One `NextMap` call is
 * always pending, which a node ends when the cluster has a new address and before it stops. Each call goes to the next
 * node, so that one that is cut off cannot hide a change for longer than one call.
 *
 * This is also where the client finds out that it can reach no node at all. Neither the call nor the pause between two
 * keeps the process alive.
 */
import { setTimeout as delay } from 'node:timers/promises'
import { addressesIn, nextMapWaitMs } from '../../base/api/next-map.ts'
import type { MapResponse } from '../../base/gen/roundhouse/v1/admin.ts'
import { ShardsClient } from '../../base/gen/roundhouse/v1/shards.ts'
import { type Failure, unreachable } from './failure.ts'
import type { NodeLink } from './node-link.ts'
import type { ShardMap } from './shard-map.ts'

/** Long enough for the only node of a cluster to restart. */
export const unreachableMsDefault = 30_000

/** The least time between the starts of two rounds. */
const roundMsMin = 500
/** The same after a node has rejected the call. */
const rejectedRoundMsMin = 10_000
const callMsMax = nextMapWaitMs + 10_000

/** What this class needs from ClusterNodes. */
interface Nodes {
  readonly map: ShardMap
  link(address: string): NodeLink
  known(address: string): NodeLink | undefined
  checkReplacement(): Promise<boolean>
  take(address: string, map: MapResponse, requestedAt: number): boolean
  dropLinks(): void
}

export class Discovery {
  /** Set while every address has failed for the whole limit. */
  loss: Failure | null = null
  private readonly nodes: Nodes
  private readonly closed = new AbortController()
  private knownAddresses: string[] = []
  private unreachableMs: number | null = null
  /** The node of the last call. */
  private address: string | null = null

  constructor(nodes: Nodes) {
    this.nodes = nodes
  }

  /** A later call only changes the limit. */
  start(unreachableMs: number): void {
    const isRunning = this.unreachableMs !== null
    this.unreachableMs = unreachableMs
    if (!isRunning) void this.run()
  }

  noteMap({ nodes }: MapResponse): void {
    this.knownAddresses = addressesIn(nodes)
  }

  close(): void {
    this.closed.abort()
  }

  /** Never rejects. */
  private async run(): Promise<void> {
    const { signal } = this.closed
    let failingSinceMs: number | null = null
    while (!signal.aborted) {
      const startedMs = performance.now()
      const addresses = this.candidates()
      const link = await this.firstReady(addresses)
      if (signal.aborted) return
      let roundMs = roundMsMin
      if (link === null) {
        if (await this.nodes.checkReplacement()) continue
        failingSinceMs ??= performance.now()
        const failingMs = performance.now() - failingSinceMs
        const reason = `none of ${addresses.join(', ')} has responded for ${Math.round(failingMs / 1_000)} s`
        if (failingMs >= this.unreachableMs!)
          this.loss = { ...unreachable('any node', reason), retry: 'never' }
      } else {
        failingSinceMs = null
        this.loss = null
        if ((await this.awaitMap(link))?.retry === 'never') roundMs = rejectedRoundMsMin
      }
      // It rejects only when the client closes, which ends the loop.
      await delay(Math.max(0, startedMs + roundMs - performance.now()), null, { signal, ref: false }).catch(
        () => {},
      )
    }
  }

  /** All addresses, starting after the node of the last call. The first call uses a connection that is already open. */
  private candidates(): string[] {
    const { nodes, address } = this
    const all = nodes.map.addresses()
    const first =
      address === null ? all.findIndex(each => nodes.known(each)?.isReady) : all.indexOf(address) + 1
    return [...new Set([...all.slice(first), ...all.slice(0, first), ...nodes.map.lastResorts()])]
  }

  private async firstReady(addresses: readonly string[]): Promise<NodeLink | null> {
    for (const address of addresses) {
      // A link that is created after the client has closed would stay open.
      if (this.closed.signal.aborted) break
      const link = this.nodes.link(address)
      if (await link.ready()) return link
    }
    return null
  }

  private async awaitMap(link: NodeLink): Promise<Failure | null> {
    const { nodes, knownAddresses } = this
    const { signal } = this.closed
    this.address = link.address
    const requestedAt = nodes.map.mark()
    const isBackground = true
    const found = await link.call(
      ShardsClient,
      each => each.nextMap,
      { knownAddresses },
      callMsMax,
      signal,
      undefined,
      undefined,
      isBackground,
    )
    if (signal.aborted) return null
    if (!found.ok) return found.failure
    nodes.take(link.address, found.response, requestedAt)
    nodes.dropLinks()
    return null
  }
}
