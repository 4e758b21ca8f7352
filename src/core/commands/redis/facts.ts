import type { Command, RedisGroup } from '../command.ts'

/**
 * An entry of COMMAND and COMMAND DOCS. Connection commands, which no shard runs, are declared directly in this form.
 */
export interface RedisCommandInfo {
  /** In lowercase. */
  readonly name: string
  /** Includes the name. A negative arity is a minimum. */
  readonly arity: number
  readonly flags: readonly string[]
  /**
   * Key positions, where the name is at 0 and a negative `lastKey` counts from the end. All 0 means no keys or
   * `movablekeys`.
   */
  readonly firstKey: number
  readonly lastKey: number
  readonly keyStep: number
  readonly group: RedisGroup
  readonly since: string
  readonly summary: string
}

const positions: Readonly<Record<Command['keys'], readonly [first: number, last: number, step: number]>> = {
  none: [0, 0, 0],
  first: [1, 1, 1],
  pair: [1, 2, 1],
  all: [1, -1, 1],
  alternate: [1, -1, 2],
  second: [2, 2, 1],
  'behind-first': [2, -1, 1],
  counted: [0, 0, 0],
  'destination-counted': [1, 1, 1],
  stored: [1, 1, 1],
  script: [0, 0, 0],
  streams: [0, 0, 0],
  'every-shard': [0, 0, 0],
  'shard-by-shard': [0, 0, 0],
  catalogue: [0, 0, 0],
}

/** Returns undefined for a command that Redis does not have. */
export function redisInfo(command: Command): RedisCommandInfo | undefined {
  const { redis, name, keys, access, summary } = command
  if (redis === undefined) return undefined
  const { min, max } = redis.arity ?? command.arity
  const [firstKey, lastKey, keyStep] = positions[keys]
  const own = redis.flags?.split(' ') ?? []
  const isMovable = ['counted', 'destination-counted', 'stored', 'script', 'streams'].includes(keys)
  // A command that touches no data is neither a read nor a write, and a script may be either.
  const isNeither = keys === 'none' || (redis.group === 'scripting' && access === 'write')
  const kind = isNeither ? [] : [access === 'read' ? 'readonly' : 'write']
  return {
    name: name.toLowerCase(),
    arity: min === max ? min + 1 : -(min + 1),
    flags: [...kind, ...own, ...(isMovable ? ['movablekeys'] : [])],
    firstKey,
    lastKey,
    keyStep,
    group: redis.group,
    since: redis.since,
    summary,
  }
}

const dataGroups: Partial<Record<RedisGroup, string>> = { generic: 'keyspace', 'sorted-set': 'sortedset' }

/** Returns the ACL categories of a command, each prefixed with @. */
export function categoriesOf({ flags, group }: RedisCommandInfo): string[] {
  const has = (flag: string) => flags.includes(flag)
  const categories = [dataGroups[group] ?? group]
  if (has('write')) categories.push('write')
  if (has('readonly')) categories.push('read')
  if (has('admin')) categories.push('admin', 'dangerous')
  if (has('pubsub')) categories.push('pubsub')
  categories.push(has('fast') ? 'fast' : 'slow')
  if (has('blocking')) categories.push('blocking')
  return [...new Set(categories)].map(name => `@${name}`)
}
