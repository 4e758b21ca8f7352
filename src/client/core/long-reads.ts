/**
 * The reads that a node may run for as long as its `--script-timeout`. No session recognizes a retry, so each would run
 * again from the start, and hold its shard's writes meanwhile. The client therefore waits while the node responds to PING.
 */
export const longReads: ReadonlySet<string> = new Set([
  'EVAL_RO',
  'EVALSHA_RO',
  'GEORADIUS_RO',
  'GEORADIUSBYMEMBER_RO',
  'GEOSEARCH',
  'HRANDFIELD',
  'LPOS',
  'RANDOMKEY',
  'SDIFF',
  'SINTER',
  'SINTERCARD',
  'SORT_RO',
  'SRANDMEMBER',
  'SUNION',
  'ZDIFF',
  'ZINTER',
  'ZINTERCARD',
  'ZRANDMEMBER',
  'ZUNION',
])
