/** The calls that `backup --follow` makes. */
import { singleShardDatabases } from '../../base/api/databases.ts'
import { invalid } from '../../base/errors.ts'
import type { Checks } from '../auth/checks.ts'
import { adminChange } from '../auth/operation.ts'
import { keyObject } from '../auth/rules/rights.ts'
import { readsAll } from './backup.ts'
import type { AdminCalls } from './call.ts'

const errorMax = 300

/** The logs have every write to every database. */
function readsLogs(checks: Checks): void {
  readsAll(checks)
  for (const database of singleShardDatabases) checks.authorize('read', keyObject(database, '*'))
}

function checkedId(id: string): string {
  if (/^[0-9a-z]{1,32}$/.test(id)) return id
  throw invalid('archive_id', 'the ID of an archive, as "roundhouse status" shows it')
}

export const archiveCalls = {
  openArchive: {
    need: 'admin',
    authorize: readsLogs,
    audit: ({ archiveId }) => `open archive ${archiveId}`,
    async run({ clusterId, archiveId, location, nonce }, { archives }, { session }) {
      archives.requireCluster(clusterId)
      return { writer: BigInt(await archives.open({ id: checkedId(archiveId), location, nonce }, session)) }
    },
  },
  readLogs: {
    need: 'admin',
    authorize: readsLogs,
    audit: null,
    async run(request, { archives }) {
      const { clusterId, archiveId, writer, indexes, terms, clocksMs, fingerprints, throughMs, error } =
        request
      archives.requireCluster(clusterId)
      if (terms.length !== indexes.length) throw invalid('terms', 'one for each index')
      const excerpts = await archives.read({
        id: checkedId(archiveId),
        writer: Number(writer),
        positions: indexes.map((index, log) => ({
          index: Number(index),
          term: Number(terms[log]),
          clockMs: Number(clocksMs[log] ?? 0),
          fingerprint: fingerprints[log] ?? 0,
        })),
        throughMs: Number(throughMs),
        error: error.slice(0, errorMax),
      })
      return { slices: Buffer.from(excerpts.buffer, excerpts.byteOffset, excerpts.length) }
    },
  },
  recordArchiveGap: {
    need: 'admin',
    authorize: readsLogs,
    audit: null,
    async run({ archiveId, writer, why, throughMs }, { archives }, { session }) {
      const numbers = { writer: Number(writer), throughMs: Number(throughMs) }
      await archives.noteGap({ id: checkedId(archiveId), why, ...numbers }, session)
      return {}
    },
  },
  removeArchive: {
    need: 'admin',
    audit: ({ archiveId }) => `remove archive ${archiveId}`,
    event: ({ archiveId }, { archives }) =>
      archives.status().some(({ id }) => id === archiveId)
        ? adminChange(`the archive ${archiveId} was removed`)
        : null,
    run: ({ archiveId }, { archives }, { session }) =>
      archives.remove(checkedId(archiveId), session).then(() => ({})),
  },
} satisfies Partial<AdminCalls>
