import type { CommandTable } from '../../commands/machine/machine.ts'
import type { Clock } from '../../lib/clock.ts'
import type { Logger } from '../../lib/logger.ts'
import type { Random } from '../../lib/prng.ts'
import type { Register } from '../../metadata/metadata.ts'
import type { Hash64 } from '../../ring/ring.ts'
import type { Host } from '../../shard/host.ts'
import type { Peers } from '../ports.ts'

/** What it takes to have something done in a shard, here or at another node. */
export interface ShardContext {
  readonly nodeId: string
  readonly host: Host
  readonly peers: Peers
  readonly clock: Clock
  readonly random: Random
  /** What this release knows. */
  readonly commands: CommandTable
  /** null until this node knows the cluster. */
  readonly shardCount: () => number | null
  /** Nodes that have a replica of the shard, the likeliest leader first, without this one. */
  readonly candidates: (shard: number) => readonly string[]
  readonly addressOf: (node: string) => string | null
  readonly clientAddressOf: (node: string) => string | null
  /** `message_timeout`: the longest that a call may take. */
  readonly timeoutMsMax: number
}

/** What most parts of a node need of the others. */
export interface NodeContext extends ShardContext {
  readonly log: Logger
  readonly hash64: Hash64
  /** null until this node knows the cluster. */
  readonly register: () => Register | null
  /** Runs a command of the meta shard, waiting out an election. */
  readonly meta: <Answer>(command: string, request: unknown) => Promise<Answer>
  readonly leaderOf: (shard: number) => string | null
  /** The node counts as dead: there is no use in asking it. */
  readonly isDown: (node: string) => boolean
  /** Nothing has been heard of the node for so long that it seems to be down or cut off. */
  readonly isSilent: (node: string) => boolean
  /** The cluster's time, ms since 1970; 0 while it is not known. */
  readonly timeMs: () => number
}
