/** What COMMAND DOCS needs besides the command table. */
import { byName } from './by-name.ts'

const keys = 'key [key …]'
const channels = 'channel [channel …]'

/** The arguments of the protocol's own commands, except for those with subcommands or without arguments. */
export const ownUsages: Readonly<Record<string, string>> = {
  hello: '[2 | 3 [AUTH user password] [SETNAME name]]',
  auth: '[user] password',
  quit: '',
  info: '[section …]',
  bgsave: '',
  wait: 'followers milliseconds',
  waitaof: 'local followers milliseconds',
  move: 'key database',
  select: 'database',
  swapdb: 'database database',
  watch: keys,
  blpop: `${keys} seconds`,
  brpop: `${keys} seconds`,
  blmove: 'source destination LEFT | RIGHT LEFT | RIGHT seconds',
  brpoplpush: 'source destination seconds',
  blmpop: `seconds numkeys ${keys} LEFT | RIGHT [COUNT count]`,
  bzpopmin: `${keys} seconds`,
  bzpopmax: `${keys} seconds`,
  bzmpop: `seconds numkeys ${keys} MIN | MAX [COUNT count]`,
  subscribe: channels,
  psubscribe: 'pattern [pattern …]',
  ssubscribe: channels,
  unsubscribe: '[channel …]',
  punsubscribe: '[pattern …]',
  sunsubscribe: '[channel …]',
  publish: 'channel message',
  spublish: 'channel message',
}

const units = '(M | KM | FT | MI)'
const area = `(FROMMEMBER member | FROMLONLAT longitude latitude) (BYRADIUS radius ${units} | BYBOX width height ${units})`
const search = `${area} [ASC | DESC] [COUNT count [ANY]]`

/** Replaces a usage in the table that needs parentheses (arguments.ts). */
export const redisUsages: Readonly<Record<string, string>> = {
  geosearch: `key ${search} [WITHCOORD] [WITHDIST] [WITHHASH]`,
  geosearchstore: `destination source ${search} [STOREDIST]`,
}

/** The Redis versions that introduced the protocol's own commands. */
export const ownVersions = byName({
  '1.0.0': 'auth bgsave info lastsave move quit save select',
  '1.2.0': 'exec multi',
  '2.0.0': 'blpop brpop config discard psubscribe publish punsubscribe subscribe unsubscribe',
  '2.2.0': 'brpoplpush unwatch watch',
  '2.2.12': 'slowlog',
  '2.4.0': 'client',
  '2.6.0': 'time',
  '2.8.0': 'pubsub',
  '2.8.4': 'sentinel',
  '2.8.12': 'role',
  '2.8.13': 'command latency',
  '3.0.0': 'asking cluster readonly readwrite wait',
  '4.0.0': 'module swapdb',
  '5.0.0': 'bzpopmax bzpopmin',
  '6.0.0': 'acl hello',
  '6.2.0': 'blmove reset',
  '7.0.0': 'blmpop bzmpop function spublish ssubscribe sunsubscribe',
  '7.2.0': 'waitaof',
})
