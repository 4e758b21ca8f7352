/** The calls that `restore --rewind` makes (docs/internals/rewind.md). */

import type { Rewind } from '../../base/gen/roundhouse/v1/admin.ts'
import { toLatin1 } from '../../base/lib/bytes.ts'
import { sum } from '../../base/lib/lists.ts'
import { shellWords } from '../../base/lib/shell-words.ts'
import type { RestoreRecord } from '../../core/metadata/metadata.ts'
import { keyObject, objectOf } from '../auth/rules/rights.ts'
import type { AdminCalls } from './call.ts'
import { checkReplacing } from './replaced-streams.ts'
import { maySee } from './slow-log.ts'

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
  inspectRewind: {
    need: 'admin',
    audit: null,
    async run({ database, prefixes }, { rewinds }, { guard }) {
      const reports = await rewinds.inspect({ database, prefixes: prefixes.map(each => toLatin1(each)) })
      const rights = guard.rights()
      return {
        disks: reports.map(({ nodeId, shards, spareBytes, journalBytes, isNearlyFull }) => ({
          nodeId,
          shards: [...shards],
          spareBytes: spareBytes === undefined ? undefined : BigInt(Math.floor(spareBytes)),
          journalBytes: BigInt(journalBytes),
          isNearlyFull,
        })),
        fetchedStreamIds: [...new Set(reports.flatMap(each => each.fetchedStreams))].map(BigInt),
        waitingCount: sum(reports.map(each => each.waitingCount)),
        waiting: reports.flatMap(({ nodeId, waiting }) =>
          waiting.map(({ address, user, name, database, key }) => ({
            nodeId,
            address,
            user: user ?? '',
            name: Buffer.from(name, 'latin1'),
            database,
            key: maySee(rights, { kind: 'key', name: key, database })
              ? Buffer.from(key, 'latin1')
              : undefined,
          })),
        ),
      }
    },
  },
  startRewind: {
    need: 'admin',
    audit: ({ resumeCommand }) => `start the rewind "${shellWords(resumeCommand)}"`,
    event: () => ({
      kind: 'restore',
      message: 'a rewind started or resumed, and client requests wait until it ends',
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
