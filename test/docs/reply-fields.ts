/**
 * The field of gRPC's CommandResponse that holds the reply of each command. It follows from the command's `returns` and Redis reply
 * shape. test/wire/grpc/reply-fields.integration.test.ts compares the result with the replies of all commands.
 */
import type { ResultKind } from '../../src/base/api/command-facts.ts'
import { groupBy } from '../../src/base/lib/lists.ts'
import type { Command } from '../../src/core/commands/command.ts'
import type { ReplyShape } from '../../src/core/commands/redis/value.ts'
import { userCommands } from '../../src/core/commands/user-commands.ts'

const captions = {
  value: '`value`',
  success: '`success`',
  count: '`count`',
  values: '`list`, with a `value` in each item',
  keys: '`list`, with a `key` in each item',
  pairs: '`list`, with a `key` and a `value` in each item',
  popped: '`list`, with the `key` that was popped from in its first item, and then the elements',
  nested: '`nested`',
  script: '`count` if the script returns a number, `value` if it returns a string, and otherwise `nested`',
} as const
export type ReplyField = keyof typeof captions

/** As in `Command.returns`, `count` is the form with the optional count, and uppercase words are options or subcommands. */
export type ReplyFields = { readonly default?: ReplyField } & Readonly<Record<string, ReplyField>>

/** A `list` has the names of keys, fields and members in `key`, and everything else in `value`. */
type Derived = ReplyField | 'list'

const ofShape: Readonly<Record<ReplyShape, Derived>> = {
  ok: 'success',
  status: 'value',
  integer: 'count',
  bulk: 'value',
  double: 'value',
  array: 'list',
  integers: 'values',
  doubles: 'values',
  set: 'keys',
  map: 'pairs',
  pairs: 'pairs',
  'field-pairs': 'pairs',
  score: 'pairs',
  page: 'pairs',
  popped: 'popped',
  'popped-pairs': 'popped',
}

const ofResult: Partial<Record<ResultKind, Derived>> = {
  value: 'value',
  data: 'value',
  text: 'value',
  integer: 'count',
  maybeInteger: 'count',
  list: 'list',
  maybeList: 'values',
  values: 'values',
  integers: 'values',
  positions: 'values',
  entries: 'pairs',
  scored: 'pairs',
  maybeScored: 'pairs',
  maybeRanked: 'nested',
  locations: 'pairs',
  matches: 'pairs',
}

const each = (names: string, fields: ReplyField | ReplyFields) =>
  names.split(' ').map(name => [name, typeof fields === 'string' ? { default: fields } : fields] as const)

/** The commands whose description does not imply the field. */
const listed = new Map<string, ReplyFields>([
  ...each('GEO.GET GROUP.DESCRIBE', 'value'),
  ...each('HSET KEY.GUARD GEO.SAVE GEO.FENCE.CREATE', 'success'),
  ...each('DELEX KEY.WATCH DATABASE.EVICTIONS GEO.DELETE GEO.COUNT GEO.DROP GEO.FENCE.DELETE', 'count'),
  ...each('GROUP.LEAVE GROUP.EXTEND GROUP.START GROUP.COMMIT GROUP.MOVE GROUP.RESET GROUP.DELETE', 'success'),
  ...each('GETREV ATOMIC', 'values'),
  ...each('SCAN SSCAN KEYS HKEYS GEO.FENCE.NAMESPACES', 'keys'),
  ...each('KEY.LIST GEO.WITHIN GEO.NEAREST GEO.LIST GEO.FENCE.LIST', 'pairs'),
  ...each('GROUP.JOIN GROUP.HEARTBEAT GROUP.OFFSETS GROUP.LIST', 'pairs'),
  ...each('XRANGE XREVRANGE XINFO XREAD XREADGROUP XPENDING XCLAIM XAUTOCLAIM', 'nested'),
  ...each('EVAL EVALSHA EVAL_RO EVALSHA_RO', 'script'),
  ...each('HRANDFIELD', { default: 'value', count: 'keys', WITHVALUES: 'pairs' }),
  ...each('HSCAN', { default: 'pairs', NOVALUES: 'keys' }),
  ...each('ZADD', { default: 'count', INCR: 'value' }),
  ...each('ZRANGE', { default: 'keys', WITHSCORES: 'pairs' }),
  ...each('GEOSEARCH', { default: 'keys', 'WITHCOORD WITHDIST WITHHASH': 'pairs' }),
  ...each('OBJECT', { ENCODING: 'value', REFCOUNT: 'count' }),
  ...each('XGROUP', { 'CREATE SETID': 'success', 'DESTROY CREATECONSUMER DELCONSUMER': 'count' }),
  ...each('SCRIPT', { LOAD: 'value', EXISTS: 'values', 'FLUSH KILL': 'success' }),
])

export function replyFieldsOf({ name, returns, redis }: Command): ReplyFields {
  const own = listed.get(name)
  if (own !== undefined) return own
  const hasMembers = redis?.group === 'set' || redis?.group === 'sorted-set' || redis?.group === 'geo'
  const fieldOf = (result: ResultKind | 'custom' | undefined): ReplyField => {
    const shaped = typeof redis?.reply === 'string' ? ofShape[redis.reply] : undefined
    const derived = (result === undefined || result === 'custom' ? undefined : ofResult[result]) ?? shaped
    if (derived === undefined) throw new Error(`add the reply field of ${name} to test/docs/reply-fields.ts`)
    return derived !== 'list' ? derived : hasMembers ? 'keys' : 'values'
  }
  if (typeof returns !== 'object') return { default: fieldOf(returns) }
  return Object.fromEntries(Object.entries(returns).map(([form, result]) => [form, fieldOf(result)]))
}

function labelOf({ name, redis }: Command, form: string): string {
  if (form === 'default') return `\`${name}\``
  if (form === 'count') return `\`${name}\` with a count`
  const words = form.split(' ')
  if (redis?.subcommands !== undefined) return words.map(word => `\`${name} ${word}\``).join(', ')
  return `\`${name}\` with ${words.join(' or ')}`
}

export function replyFieldsTable(): string {
  const forms = userCommands
    .toSorted((a, b) => (a.name < b.name ? -1 : 1))
    .flatMap(command =>
      Object.entries(replyFieldsOf(command)).map(([form, field]) => ({
        field,
        label: labelOf(command, form),
      })),
    )
  const byField = groupBy(forms, ({ field }) => field)
  const rows = Object.entries(captions).map(
    ([field, caption]) =>
      `| ${caption} | ${byField
        .get(field as ReplyField)!
        .map(({ label }) => label)
        .join(', ')} |`,
  )
  return ['| Field | Commands |', '|---|---|', ...rows].join('\n')
}
