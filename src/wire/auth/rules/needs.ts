/**
 * Translates the rights that a command declares (commands/rights.ts) into the actions and objects of a policy. The
 * defaults for a command that declares nothing are conservative: for example, a write also needs `read` on its keys,
 * because its reply may reveal stored data.
 */

import { type Bytes, emptyBytes, toLatin1 } from '../../../base/lib/bytes.ts'
import type { Command } from '../../../core/commands/command.ts'
import { defaultKeyRights } from '../../../core/commands/default-rights.ts'
import { allGroupStreams, type GroupRights, type Rights } from '../../../core/commands/rights.ts'
import { usesDatabase } from '../../../core/commands/shared/databases.ts'
import { keysOf } from '../../../core/commands/shared/scatter.ts'
import { commands } from '../../../core/commands/table.ts'
import { type Action, keyObject, type Need, objectOf } from './rights.ts'

export type GroupNeed = Omit<GroupRights, 'kind'>

export type CommandNeeds =
  | { readonly kind: 'objects'; readonly needs: readonly Need[] }
  | { readonly kind: 'group'; readonly need: GroupNeed }
  /** An action on the records of a partition, identified by the ID of its stream. */
  | { readonly kind: 'stream'; readonly action: Action; readonly stream: number; readonly isAppend: boolean }
  /** The command runs other commands, each with its own needs. */
  | { readonly kind: 'several'; readonly operations: readonly { command: string; args: readonly Bytes[] }[] }
  | { readonly kind: 'script' }
  /** The reply lists keys, namespaces or databases, and omits those that the caller may not read. */
  | { readonly kind: 'names'; readonly of: 'key' | 'geo' | 'database' }

/** The rights of the commands whose only key is their first argument. */
const singleKeyRights = new Map(
  [...commands.values()]
    .filter(
      ({ name, keys, operations }) => keys === 'first' && operations === undefined && !name.includes('.'),
    )
    .filter(({ isInternal }) => isInternal !== true)
    .map(command => [command.name, command.rights ?? defaultKeyRights(command)]),
)

/** A fast path for most calls: the actions on the first argument, if that is all they need. Otherwise use `needsOf`. */
export function firstKeyActions(name: string, args: readonly Bytes[]): readonly Action[] | undefined {
  const declared = singleKeyRights.get(name)
  if (declared === undefined || args.length === 0) return undefined
  const rights = typeof declared === 'function' ? declared(args) : declared
  return rights.kind === 'keys' && rights.readsAnyKey !== true ? rights.first : undefined
}

/** Returns null for an unknown command or too few arguments, which `parseCall` rejects with a better error. */
export function needsOf(name: string, args: readonly Bytes[], selected = 0): CommandNeeds | null {
  const command = commands.get(name) ?? commands.get(name.toUpperCase())
  if (command === undefined || command.isInternal === true || args.length < command.arity.min) return null
  if (command.operations !== undefined) return { kind: 'several', operations: command.operations(args) }
  const database = usesDatabase(command) ? selected : 0
  const { rights } = command
  if (rights === undefined) return defaultNeeds(command, args, database)
  return translate(typeof rights === 'function' ? rights(args) : rights, command, args, database)
}

function defaultNeeds(command: Command, args: readonly Bytes[], database: number): CommandNeeds {
  const { dataKind, access, keys } = command
  if (dataKind === 'group') return translate(allGroupStreams, command, args, database)
  if (dataKind === 'stream') return objects(on(['admin'], 'stream:*'))
  if (dataKind === 'geo') return objects(on([access], objectOf('geo', args[0] ?? emptyBytes)))
  if (keys === 'none') return objects([])
  if (keys === 'every-shard' || keys === 'shard-by-shard')
    return objects(on([access], keyObject(database, '*')))
  return translate(defaultKeyRights(command), command, args, database)
}

function translate(rights: Rights, command: Command, args: readonly Bytes[], database: number): CommandNeeds {
  switch (rights.kind) {
    case 'keys': {
      const keys = keysOf(command, args)
      const allKeys = keyObject(database, '*')
      if (keys.length === 0 && command.access === 'write') return objects(on(['read', 'write'], allKeys))
      const named = keys.flatMap((key, i) =>
        on(i === 0 ? rights.first : rights.others, keyObject(database, key)),
      )
      return objects(rights.readsAnyKey === true ? [...named, ...on(['read'], allKeys)] : named)
    }
    case 'group':
      return { kind: 'group', need: { streams: rights.streams, extent: rights.extent } }
    case 'stream':
      return { ...rights, stream: Number(toLatin1(args[1] ?? emptyBytes)) }
    case 'geo':
      return objects(on(['read', 'write'], objectOf('geo', args[0]!)))
    case 'fence':
      return objects([
        ...on(['write'], objectOf('geo', rights.namespace)),
        ...on(['admin'], objectOf('stream', rights.stream)),
      ])
    case 'names':
    case 'script':
      return rights
    case 'cluster-admin':
      return objects(on(['admin'], 'cluster'))
    case 'image':
      return objects([
        ...on(['admin'], 'cluster'),
        ...rights.keys.flatMap(([its, key]) => on([rights.action], keyObject(its, key))),
        ...rights.namespaces.flatMap(namespace => on([rights.action], objectOf('geo', namespace))),
      ])
  }
}

function on(actions: readonly Action[], object: string): Need[] {
  return actions.map(action => ({ action, object }))
}

function objects(needs: readonly Need[]): CommandNeeds {
  return { kind: 'objects', needs }
}
