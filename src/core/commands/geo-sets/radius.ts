import type { Bytes } from '../../../base/lib/bytes.ts'
import { type Command, read, write } from '../command.ts'
import { count } from '../shared/replies.ts'
import {
  excerptOf,
  findMembers,
  membersReply,
  parseSearch,
  resultsValue,
  type SearchForm,
  storeMembers,
} from './search.ts'

/** Defines GEORADIUS, GEORADIUSBYMEMBER and their read-only forms (_RO). */
export function radiusCommand(name: string, starts: 'position' | 'member', redisSince: string): Command {
  const isReadOnly = name.endsWith('_RO')
  const form: SearchForm = { command: name, starts, stores: isReadOnly ? 'none' : 'key' }
  const parse = (args: readonly Bytes[]) => parseSearch(args.slice(1), form)
  return (isReadOnly ? read : write)({
    name,
    isReplyLong: true,
    summary: `Returns the members within a radius of a ${starts}; an older form of GEOSEARCH`,
    usage: `key ${starts === 'member' ? 'member' : 'longitude latitude'} radius M | KM | FT | MI [WITHCOORD] [WITHDIST] [WITHHASH] [COUNT count [ANY]] [ASC | DESC]${isReadOnly ? '' : ' [STORE key | STOREDIST key]'}`,
    arity: { min: starts === 'member' ? 4 : 5, max: Number.POSITIVE_INFINITY },
    keys: isReadOnly ? 'first' : 'stored',
    ...(isReadOnly ? {} : { destination: args => parse(args).destination }),
    redis: {
      since: redisSince,
      group: 'geo',
      ...(isReadOnly ? {} : { flags: 'denyoom' }),
      reply: args => (parse(args).destination === undefined ? 'array' : 'integer'),
      value: (reply, args) => resultsValue(reply, parse(args)),
    },
    events: 'georadiusstore',
    returns: {
      default: 'list',
      'WITHCOORD WITHDIST WITHHASH': 'locations',
      ...(isReadOnly ? {} : { STORE: 'integer', STOREDIST: 'integer' }),
    },
    work: 'unbounded',
    across: 'stored',
    excerpt: args => excerptOf(`${name}_RO`, args[0]!, args.slice(1), parse(args)),
    check: args => void parse(args),
    run(keyspace, args) {
      const search = parse(args)
      const matches = findMembers(keyspace, args[0]!, search)
      if (search.destination === undefined) return membersReply(matches, search, keyspace.level)
      return count(storeMembers(keyspace, search.destination, matches, search))
    },
  })
}
