/**
 * Applies a write with hundreds of elements in slices (shared/element-slices.ts), with a pause after each. One call would hold the
 * thread of every replica for several turns.
 *
 * Safety: the slices write to a draft, so until the last increment the shard is exactly as if the entry had not started. It may be
 * read and checkpointed meanwhile. Only entries change its rows, so the draft is still valid when it is committed.
 */
import { featureLevels } from '../../../base/feature-levels.ts'
import { toLatin1 } from '../../../base/lib/bytes.ts'
import type { Pausable } from '../../../base/lib/pausable.ts'
import type { Keys } from '../../keyspace/keys.ts'
import { Keyspace } from '../../keyspace/keyspace.ts'
import { Overlay } from '../../keyspace/rows/overlay.ts'
import type { Command, CommandTable, ElementList, Reply } from '../command.ts'
import { hasSlices, inSlices, sliceElements } from '../shared/element-slices.ts'
import type { Envelope } from './envelope.ts'

/** The entry in which the write runs. */
export interface EntryPosition {
  readonly revision: number
  readonly nowMs: number
  readonly term: number
}

/** Whether the write is applied in slices, provided that it has an entry of its own. */
export function isSlicedWrite({ operations, level = 1 }: Envelope, table: CommandTable): boolean {
  if (operations.length !== 1 || level < featureLevels.elementSlices) return false
  const { command, args } = operations[0]!
  // Most writes are short, and need no lookup of their command.
  const list = args.length > sliceElements ? table.get(command)?.slices : undefined
  return typeof list === 'object' && hasSlices(list, args)
}

/** Returns a stand-in for the command, which moves the draft to `rows`, or throws the error of a slice. */
export function* draftSlices(
  rows: Overlay,
  shard: Keyspace,
  command: Command,
  { operations, level, writeMebibytes, database = 0 }: Envelope,
  { revision, nowMs, term }: EntryPosition,
): Pausable<Command> {
  const { args } = operations[0]!
  const draft = new Overlay(rows)
  const root = new Keyspace(draft)
  const changedKeys: Parameters<Keys['onKey']>[] = []
  root.keys.onKey = (...change) => void changedKeys.push(change)
  root.startEntry(revision, nowMs, term, level, writeMebibytes)
  const keyspace = root.inDatabase(database)
  keyspace.keys.arena = shard.keys.arena
  draft.limit = keyspace.keys
  let finish: () => Reply
  try {
    const reply = yield* inSlices(command.slices as ElementList, args, slice => command.run(keyspace, slice))!
    finish = () => {
      rows.adopt(draft)
      for (const change of changedKeys) shard.keys.onKey(...change)
      return reply
    }
  } catch (error) {
    finish = () => {
      throw error
    }
  }
  yield
  return {
    ...command,
    run({ keys }) {
      // The draft has ignored the locks of transactions.
      keys.onAccess?.(toLatin1(args[0]!))
      return finish()
    },
  }
}
