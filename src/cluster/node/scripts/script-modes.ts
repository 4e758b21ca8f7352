/** What a node knows about the shards that a script will use, which decides what may overlap with it in a pipeline. */
import { LRUCache } from 'lru-cache'
import { shardOfSlot, slotOf } from '../../../base/api/slot.ts'
import type { Bytes } from '../../../base/lib/bytes.ts'
import { Component } from '../part.ts'
import type { ShardContext } from '../routing/context.ts'
import { namesPublish, usesOnlyDeclaredKeys } from './declared-keys.ts'
import type { ScriptMode } from './ports.ts'
import type { ScriptCall } from './script-call.ts'

/** The scripts whose behavior a node remembers. */
const scriptsMax = 4_096

interface Behavior {
  /** Undefined until this node has seen the body. */
  usesOnlyDeclaredKeys?: boolean
  /** It certainly publishes no message. */
  isSilent?: boolean
  /** Whether it has ever left the shard of its declared keys in database 0. Undefined until it has run there. */
  hasCrossed?: boolean
}

export class ScriptModes extends Component<Pick<ShardContext, 'commands' | 'sharding'>> {
  /** By SHA-1. */
  private behaviors: LRUCache<string, Behavior> | null = null

  of({ scripts, keys }: Pick<ScriptCall, 'scripts' | 'keys'>, database: number): ScriptMode {
    if (database !== 0) return 'one-shard'
    if (this.spansShards(keys, database)) return 'across'
    const behaviors = scripts.map(({ sha }) => this.behaviors?.get(sha))
    if (behaviors.every(each => each?.usesOnlyDeclaredKeys === true)) return 'one-shard'
    return behaviors.every(each => each?.hasCrossed === false) ? 'one-shard-so-far' : 'alone'
  }

  mayPublish(sha: string): boolean {
    return this.behaviors?.get(sha)?.isSilent !== true
  }

  spansShards(keys: readonly Bytes[], database: number): boolean {
    if (keys.length < 2 || database !== 0) return false
    const shardCount = this.options.sharding().shardCount || 1
    const first = shardOfSlot(slotOf(keys[0]!), shardCount)
    return keys.some(key => shardOfSlot(slotOf(key), shardCount) !== first)
  }

  learn(sha: string, body: Bytes): void {
    const behavior = this.behaviorOf(sha)
    behavior.usesOnlyDeclaredKeys ??= usesOnlyDeclaredKeys(body, this.options.commands)
    behavior.isSilent ??= behavior.usesOnlyDeclaredKeys && !namesPublish(body)
  }

  observe({ call, scripts }: ScriptCall, hasCrossed: boolean): void {
    if ((call.database ?? 0) === 0)
      for (const { sha } of scripts) this.behaviorOf(sha).hasCrossed ||= hasCrossed
  }

  private behaviorOf(sha: string): Behavior {
    this.behaviors ??= new LRUCache({ max: scriptsMax })
    const known = this.behaviors.get(sha)
    if (known !== undefined) return known
    const behavior = {}
    this.behaviors.set(sha, behavior)
    return behavior
  }
}
