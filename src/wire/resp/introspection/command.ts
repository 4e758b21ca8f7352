/** COMMAND and its subcommands. */
import { toLatin1 } from '../../../base/lib/bytes.ts'
import { categoriesOf } from '../../../core/commands/redis/facts.ts'
import type { RedisValue } from '../../../core/commands/redis/value.ts'
import { Glob } from '../../../core/commands/shared/glob.ts'
import { keysOf } from '../../../core/commands/shared/scatter.ts'
import { ownKeysOf, type Run, unknownSubcommand, wrongArity } from '../own-command.ts'
import { array, bulk, integer, RespError, text } from '../values.ts'
import type { Argument } from './arguments.ts'
import { type Catalog, type CatalogEntry, catalogOf } from './catalog.ts'
import type { KeySpec } from './key-specs.ts'

/** Every dispatcher has the same commands. */
let shared: Catalog | null = null

export const command: Run<RedisValue> = ({ dispatcher }, [first, ...args]) => {
  shared ??= catalogOf(dispatcher.own.values())
  const catalog = shared
  const all = () => [...catalog.values()].filter(({ info }) => !info.name.includes('|'))
  const named = () => (args.length === 0 ? all() : args.map(name => catalog.get(lowercase(name))))
  const subcommand = first === undefined ? 'info' : lowercase(first)
  switch (subcommand) {
    case 'count':
      return integer(all().length)
    case 'info':
      return array(named().map(entry => (entry === undefined ? { kind: 'null-array' } : infoOf(entry))))
    case 'list': {
      const found = [...catalog.values()].filter(listed(args.map(toLatin1)))
      return array(found.map(({ info }) => text(info.name)))
    }
    case 'docs':
      return docsOf([...new Set(named())].filter(entry => entry !== undefined))
    case 'getkeys':
    case 'getkeysandflags': {
      if (args.length === 0) wrongArity(`command|${subcommand}`)
      const { keys, specs } = keysIn(catalog, args)
      if (subcommand === 'getkeys') return array(keys.map(bulk))
      return array(keys.map((key, i) => array([bulk(key), statuses(specs.at(i === 0 ? 0 : -1)!.flags)])))
    }
  }
  return unknownSubcommand('COMMAND', first)
}

const lowercase = (word: Buffer) => toLatin1(word).toLowerCase()

/** Throws RespError. */
function keysIn(catalog: Catalog, [name, ...args]: readonly Buffer[]) {
  let entry = catalog.get(lowercase(name!))
  if (entry !== undefined && entry.subcommands.length > 0 && args.length > 0)
    entry = catalog.get(`${entry.info.name}|${lowercase(args[0]!)}`)
  if (entry === undefined) throw new RespError('ERR Invalid command specified')
  const { info, command: known, keySpecs } = entry
  const specs = keySpecs.filter(({ flags }) => !flags.includes('not_key'))
  if (specs.length === 0) throw new RespError('ERR The command has no key arguments')
  if (info.arity >= 0 ? args.length + 1 !== info.arity : args.length + 1 < -info.arity)
    throw new RespError('ERR Invalid number of arguments specified for command')
  const keys = known === undefined ? ownKeysOf(info, args) : keysOf(known, args)
  if (keys.length === 0 && !info.flags.includes('no_mandatory_keys'))
    throw new RespError('ERR Invalid arguments specified for command')
  return { keys, specs }
}

/** `[FILTERBY MODULE name | ACLCAT category | PATTERN pattern]`. Throws RespError. */
function listed(words: readonly string[]): (entry: CatalogEntry) => boolean {
  if (words.length === 0) return () => true
  const [by, kind, value, ...more] = words
  if (by!.toUpperCase() === 'FILTERBY' && value !== undefined && more.length === 0)
    switch (kind!.toUpperCase()) {
      case 'MODULE':
        return () => false
      case 'ACLCAT':
        return ({ info }) => categoriesOf(info).includes(`@${value.toLowerCase()}`)
      case 'PATTERN': {
        const glob = new Glob(value.toLowerCase())
        return ({ info }) => glob.matches(info.name)
      }
    }
  throw new RespError('ERR syntax error')
}

const set = (items: readonly RedisValue[]): RedisValue => ({ kind: 'set', items })
const statuses = (words: readonly string[]) => set(words.map(word => ({ kind: 'status', text: word })))

/** Leaves out the fields that are undefined. */
function map(fields: Readonly<Record<string, RedisValue | string | number | undefined>>): RedisValue {
  const items = Object.entries(fields).flatMap(([name, value]) => {
    if (value === undefined) return []
    return [
      text(name),
      typeof value === 'object' ? value : typeof value === 'string' ? text(value) : integer(value),
    ]
  })
  return { kind: 'map', items }
}

function infoOf({ info, tips, keySpecs, subcommands }: CatalogEntry): RedisValue {
  const { name, arity, flags, firstKey, lastKey, keyStep } = info
  return array([
    text(name),
    integer(arity),
    statuses(flags),
    ...[firstKey, lastKey, keyStep].map(integer),
    statuses(categoriesOf(info)),
    set(tips.map(text)),
    set(keySpecs.map(specOf)),
    subcommands.length === 0 ? set([]) : array(subcommands.map(infoOf)),
  ])
}

function specOf({ flags, beginSearch, findKeys }: KeySpec): RedisValue {
  const stepOf = ({ type, ...spec }: KeySpec['beginSearch' | 'findKeys']) => map({ type, spec: map(spec) })
  return map({ flags: statuses(flags), begin_search: stepOf(beginSearch), find_keys: stepOf(findKeys) })
}

function docsOf(entries: readonly CatalogEntry[]): RedisValue {
  const fieldsOf = ({
    info: { summary, since, group },
    keySpecs,
    subcommands,
    arguments: given,
  }: CatalogEntry) => {
    let keys = 0
    // The specifications are in the order of their keys. The last one covers all further keys, such as the destination of SORT.
    const nextSpec = (token: string | undefined) => {
      const byKeyword = keySpecs.findIndex(
        ({ beginSearch: at }) => at.type === 'keyword' && at.keyword === token,
      )
      return keys++ === 0 ? 0 : byKeyword < 0 ? keySpecs.length - 1 : byKeyword
    }
    return map({
      summary,
      since,
      group,
      arguments: given.length === 0 ? undefined : array(given.map(each => argumentOf(each, nextSpec))),
      subcommands: subcommands.length === 0 ? undefined : docsOf(subcommands),
    })
  }
  return map(Object.fromEntries(entries.map(entry => [entry.info.name, fieldsOf(entry)])))
}

function argumentOf(argument: Argument, nextSpec: (token: string | undefined) => number): RedisValue {
  const { name, type, token, isOptional, isMultiple, children } = argument
  const flags = [...(isOptional ? ['optional'] : []), ...(isMultiple ? ['multiple'] : [])]
  return map({
    name,
    type,
    display_text: children === undefined ? name : undefined,
    key_spec_index: type === 'key' ? nextSpec(token) : undefined,
    token,
    flags: flags.length === 0 ? undefined : statuses(flags),
    arguments: children && array(children.map(each => argumentOf(each, nextSpec))),
  })
}
