/** Command tips, which tell a cluster client where to send a call and how to combine the replies. */
import type { Command } from '../../../core/commands/command.ts'
import { byName } from './by-name.ts'

/** The request policy and the response policy of commands that have no key. */
const keylessPolicies = byName({
  all_shards: 'keys',
  'all_shards agg_sum': 'dbsize',
  'all_shards agg_min': 'wait waitaof',
  'all_shards agg_logical_and': 'script|exists',
  'all_shards all_succeeded': 'flushall flushdb function|flush ping',
  'all_shards one_succeeded': 'script|kill',
  'all_shards special': 'info randomkey',
  all_nodes: 'slowlog|get',
  'all_nodes agg_sum': 'latency|reset slowlog|len',
  'all_nodes all_succeeded':
    'client|setinfo client|setname config|resetstat config|set script|flush script|load slowlog|reset',
  'all_nodes special': 'latency|histogram latency|history latency|latest',
  'special special': 'scan',
})

const variations = byName({
  nondeterministic_output: `client|info client|list cluster|info cluster|myshardid cluster|nodes cluster|shards
    cluster|slots hrandfield hscan info lastsave latency|histogram latency|history latency|latest object|encoding
    object|freq object|idletime object|refcount pttl randomkey scan slowlog|get slowlog|len spop srandmember sscan time
    ttl xadd xautoclaim xclaim xinfo|consumers xpending xtrim zrandmember zscan`,
  nondeterministic_output_order: `command command|docs command|info command|list function|list hgetall hkeys hvals keys
    module|list sdiff sinter smembers sunion`,
})

/** `command` is undefined if the protocol implements the command itself. */
export function tipsOf(name: string, command: Command | undefined): string[] {
  const [request, response] = keylessPolicies.get(name)?.split(' ') ?? scatterPolicies(command)
  return [
    request && `request_policy:${request}`,
    response && `response_policy:${response}`,
    variations.get(name),
  ].filter(tip => tip !== undefined)
}

/** A client can split the commands that a node can scatter over shards. */
function scatterPolicies(command: Command | undefined): string[] {
  if (command?.gather === undefined || (command.keys !== 'all' && command.keys !== 'alternate')) return []
  if (command.redis?.reply === 'integer') return ['multi_shard', 'agg_sum']
  return command.redis?.reply === 'ok' ? ['multi_shard', 'all_succeeded'] : ['multi_shard']
}
