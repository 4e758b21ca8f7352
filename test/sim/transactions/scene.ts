/** The setting of a scripted scenario about transactions: a healed cluster, and one node that coordinates all calls. */
import type { Reply } from '../../../src/core/commands/command.ts'
import { repliesOf } from '../../../src/core/commands/server/atomic.ts'
import { keyIn } from '../fork.ts'
import { callOf, type Sent, send, settle } from '../scripted-calls.ts'
import type { SimCluster, SimMachine } from '../sim-cluster.ts'

export type Words = readonly [command: string, ...args: string[]]

export interface Scene {
  readonly cluster: SimCluster
  /** The leader of shard 0. The primary shard of a transaction is a higher one, so this node holds a prepared piece. */
  readonly leader: SimMachine
  readonly key: (shard: number, name: string) => string
  readonly run: (...words: Words) => Promise<Sent>
}

/** Returns null if the cluster has too few shards, or no leader for shard 0. */
export function sceneOn(cluster: SimCluster): Scene | null {
  const { shardCount } = cluster.settings
  const leader = cluster.machines.find(each => each.node?.host.group(0)?.isLeader === true)
  if (leader === undefined || shardCount < 2) return null
  return {
    cluster,
    leader,
    key: (shard, name) => `{${keyIn(shard, shardCount)}}race-${name}`,
    async run(...words) {
      const sent = send(leader, callOf(...words))
      await settle(cluster, [sent])
      return sent
    },
  }
}

/** Returns the call that runs the commands as one transaction. */
export function together(name: 'ATOMIC' | 'KEY.EXEC', commands: readonly Words[]): Words {
  const encoded = commands.flatMap(([command, ...args]) => [command, String(args.length), ...args])
  return [name, commands[0]![1]!, ...encoded]
}

/** Returns the replies of a transaction, or none if it is not done. */
export function repliesIn({ reply }: Sent): readonly Reply[] {
  return reply === null ? [] : repliesOf(reply)
}
