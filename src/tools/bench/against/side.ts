/** The interface that both compared stores implement: nodes, a leader per key, writes and linearizable reads. */

import type { NodeConnection } from '../node-connection.ts'
import type { CallName, SideName } from './ports.ts'

export interface Side {
  readonly name: SideName
  readonly version: string
  readonly nodes: readonly SideNode[]
  /** Returns the node that leads this key, or null if it is unknown. The result may be a second out of date. */
  leaderOf(key: string): string | null
  /** Fetches the current leaders from the cluster. */
  refreshLeaders(): Promise<void>
  /** Returns up to `max` keys that this node leads, each in a different shard. */
  keysLedBy(nodeId: string, max: number): readonly string[]
  path(call: CallName): string
  message(call: CallName, key: string, value: Uint8Array): Uint8Array
  shardOf(key: string): number
  /** One call that writes up to 100 keys. */
  fill(
    entries: readonly (readonly [key: string, value: Uint8Array])[],
  ): readonly [path: string, message: Uint8Array]
  /** The number of keys in a list response. */
  keysIn(response: Uint8Array): number
  client(nodeId: string): NodeConnection
  /** Reads the current counters of every node, with null for a node that did not respond. */
  read(): Promise<readonly (NodeReading | null)[]>
  /** Works only on nodes that were started for the comparison. */
  kill(nodeId: string): Promise<void>
  /** Resolves when the cluster is ready again. */
  restart(nodeId: string): Promise<void>
  stop(): Promise<void>
}

export interface SideNode {
  readonly id: string
  /** The host:port for clients. */
  readonly address: string
}

export interface NodeReading {
  readonly nodeId: string
  /** CPU time in seconds, or null if it is unknown. */
  readonly cpuS: number | null
  readonly syncs: number | null
}
