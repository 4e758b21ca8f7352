/** What the subcommands `serve` and `recover` get from the server. `main.ts` connects them, so that no other subcommand loads it. */

import type { Logger } from '../base/lib/logger.ts'
import type { Settings } from './config/table.ts'

/**
 * Starts a node and resolves when its port is open. Throws DATA_DIR, PORT_IN_USE and similar errors. `signal` aborts on
 * shutdown, and a start that is still waiting for other nodes may then reject.
 */
export type StartNode = (settings: Settings, logger: Logger, signal: AbortSignal) => Promise<RunningNode>

export interface RunningNode {
  /** Transfers leadership, seals the files on disk and closes them. Resolves when it is safe to exit. */
  stop(): Promise<void>
  /** Resolves when the node stops on its own. */
  readonly finished: Promise<NodeExit>
}

export interface NodeExit {
  /** 0 if the node left the cluster, nonzero if it failed. */
  readonly code: number
  /**
   * Present if the node had already left before this start. It makes the next start that of a new node, and returns where the old
   * files will be. Throws DATA_DIR.
   */
  readonly setAside?: () => string
}

/** The replicas in a stopped node's data directory, whose groups may have lost their majority. */
export interface Survivors {
  readonly nodeId: string
  readonly clusterId: string
  /** The other nodes that appear in the configurations of these replicas. */
  readonly known: readonly string[]
  readonly groups: readonly SurvivingGroup[]
  /** Durably makes each `forced` replica the only voter of its group. */
  force(): Promise<void>
  close(): Promise<void>
}

export type SurvivingGroup = {
  readonly group: number | null
  readonly isMeta: boolean
  readonly replica: number
  readonly lastIndex: number
  readonly term: number
  /** The last commit index that this replica knew. */
  readonly commit: number
} & (
  | { readonly kind: 'healthy' }
  | { readonly kind: 'forced'; readonly lost: readonly string[] }
  | { readonly kind: 'others'; readonly nodes: readonly string[] }
  | { readonly kind: 'unusable'; readonly reason: string }
)

/** With `wins`, groups that still have voters on other nodes are forced too. Throws DATA_DIR and storage errors. */
export type OpenSurvivors = (path: string, lost: ReadonlySet<string>, wins: boolean) => Promise<Survivors>
