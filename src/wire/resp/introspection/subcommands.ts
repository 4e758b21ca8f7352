/** The entries of subcommands in the reply of COMMAND, such as `config|get`. */
import type { RedisCommandInfo } from '../../../core/commands/redis/facts.ts'
import { byName } from './by-name.ts'

/** The subcommands that take arguments, by their arity. It includes both names. */
const arities = byName({
  '-2': `client|list command|docs command|info command|list function|flush function|list latency|histogram latency|reset
    pubsub|channels pubsub|numsub pubsub|shardchannels pubsub|shardnumsub script|flush slowlog|explain slowlog|get`,
  3: `client|caching client|no-evict client|no-touch client|reply client|setname cluster|keyslot latency|history
    object|encoding object|freq object|idletime object|refcount script|load xinfo|groups
    sentinel|get-master-addr-by-name sentinel|master sentinel|replicas sentinel|sentinels sentinel|slaves`,
  '-3': `client|kill client|tracking client|unblock command|getkeys command|getkeysandflags config|get memory|usage
    script|exists xinfo|stream`,
  4: 'client|setinfo xgroup|destroy xinfo|consumers',
  '-4': 'config|set',
  5: 'xgroup|createconsumer xgroup|delconsumer',
  '-5': 'xgroup|create xgroup|setid',
})

/** The name of a command stands for those of its subcommands that are not listed. */
const flags = byName({
  'admin noscript loading stale': 'acl client|kill client|list client|no-evict client|unblock config latency',
  'noscript loading stale': 'acl|whoami client sentinel',
  'admin loading stale': 'slowlog',
  'admin noscript': 'module',
  'pubsub loading stale': 'pubsub',
  'loading stale': 'cluster|shards cluster|slots command',
  stale: 'cluster',
  noscript: 'function script',
  'noscript stale': 'script|load',
  'noscript allow_busy': 'script|kill',
  'write noscript': 'function|flush',
  readonly: 'memory object xinfo',
  write: 'xgroup',
  'write denyoom': 'xgroup|create xgroup|createconsumer',
})

const noKeys = { firstKey: 0, lastKey: 0, keyStep: 0 } as const

export function subcommandInfo(container: RedisCommandInfo, subcommand: string): RedisCommandInfo {
  const name = `${container.name}|${subcommand.toLowerCase()}`
  const isHelp = subcommand === 'HELP'
  return {
    ...container,
    ...(container.firstKey === 0 || isHelp ? noKeys : { firstKey: 2, lastKey: 2, keyStep: 1 }),
    name,
    arity: Number(arities.get(name) ?? 2),
    flags: (isHelp ? 'loading stale' : (flags.get(name) ?? flags.get(container.name)!)).split(' '),
  }
}
