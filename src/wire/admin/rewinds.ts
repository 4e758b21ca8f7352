/** The calls that `restore --rewind` makes (docs/internals/rewind.md). */

import type { Rewind } from '../../base/gen/roundhouse/v1/admin.ts'
import { shellWords } from '../../base/lib/shell-words.ts'
import type { RestoreRecord } from '../../core/metadata/metadata.ts'
import { keyObject, objectOf } from '../auth/rules/rights.ts'
import type { AdminCalls } from './call.ts'
import { checkReplacing } from './replaced-streams.ts'

export function rewindMessage({ id = '', rewind }: Pick<RestoreRecord, 'id' | 'rewind'>): Rewind | undefined {
  if (rewind === undefined) return undefined
  const { phase, selection, resumeCommand, undoCommand = [], undoMs = 0, seenMs } = rewind
  return {
    restoreId: id,
    phase,
    selection,
    resumeCommand: [...resumeCommand],
    undoCommand: [...undoCommand],
    undoMs: BigInt(undoMs),
    seenMs: BigInt(seenMs),
  }
}

export const rewindCalls = {
  startRewind: {
    need: 'admin',
    audit: ({ resumeCommand }) => `start the rewind "${shellWords(resumeCommand)}"`,
    event: () => ({
      kind: 'restore',
      message: 'a rewind started or resumed, and client requests are rejected until it ends',
    }),
    async run({ restoreId, note, selection, resumeCommand }, { rewinds }, { session }) {
      const request = { restoreId, note, selection, resumeCommand }
      const { rewind, timeMs, databases } = await rewinds.hold(request, session)
      return {
        rewind: rewindMessage({ id: restoreId, rewind }),
        number: BigInt(rewind.number),
        timeMs: BigInt(timeMs),
        databases: [...databases],
      }
    },
  },
  confirmRewind: {
    need: 'admin',
    // Each later step checks its own rights. A denial there would leave the clients held, with a part of the data changed.
    authorize({ authorize, authorizeAppend }, { databases, geoObjects, streams }) {
      for (const database of databases) authorize('write', keyObject(database, '*'))
      if (geoObjects) authorize('write', 'geo:*')
      for (const name of streams)
        (name === '*' ? authorize : authorizeAppend)('admin', objectOf('stream', name))
    },
    audit: () => 'confirm the rewind',
    event: ({ undoCommand }) =>
      undoCommand.length === 0
        ? null
        : {
            kind: 'restore',
            message: `a rewind changes data; to undo it: roundhouse ${shellWords(undoCommand)}`,
          },
    async run({ restoreId, undoMs, undoCommand, streams }, node, caller) {
      await checkReplacing(streams, restoreId, node, caller)
      const rewind = await node.rewinds.change({ restoreId, undoMs: Number(undoMs), undoCommand })
      return { rewind: rewindMessage({ id: restoreId, rewind }) }
    },
  },
  endRewind: {
    need: 'admin',
    audit: () => 'end the rewind',
    event: ({ restoreId }) => (restoreId === '' ? null : { kind: 'restore', message: 'the rewind ended' }),
    run: ({ restoreId, ifUnchanged }, { rewinds }) =>
      rewinds.release({ restoreId, ifUnchanged }).then(() => ({})),
  },
} satisfies Partial<AdminCalls>
