/**
 * The archives that follow the cluster's logs (archive/archiver.ts). While one is recorded here, every node retains the entries
 * that it lacks. How far it has come is not recorded, because each update would be an entry to archive.
 */

import { RoundhouseError } from '../../base/errors.ts'
import type { Command } from '../commands/command.ts'
import type { Keyspace } from '../keyspace/keyspace.ts'
import { appendEvent } from './event-log/append.ts'
import { defineGuarded } from './late-requests.ts'
import type { ArchiveRecord } from './metadata.ts'
import { id, json, loadCluster, optional, storeCluster, text } from './rows.ts'

const archivesMax = 4

export interface OpenArchiveRequest {
  readonly id: string
  readonly location: string
  /** Tells a repeated request from that of another writer. */
  readonly nonce: number
}

export interface ArchiveGapRequest {
  readonly id: string
  readonly writer: number
  /** Why entries are lost. Absent once a backup has closed the gap. */
  readonly why?: string | undefined
  /** The time through which the archive is complete, or 0 if that is not known. */
  readonly throughMs: number
}

/** Stores the record of an archive, or removes it. */
function put(keyspace: Keyspace, id: string, record: ArchiveRecord | null): void {
  const cluster = loadCluster(keyspace)
  const others = (cluster.archives ?? []).filter(each => each.id !== id)
  if (record !== null && others.length >= archivesMax)
    throw new RoundhouseError('BACKUP', {
      directory: record.location,
      why: `the cluster already has ${archivesMax} archives; remove one with "roundhouse backup unfollow ID"`,
    })
  storeCluster(keyspace, { ...cluster, archives: record === null ? others : [...others, record] })
}

const find = (keyspace: Keyspace, id: string) => loadCluster(keyspace).archives?.find(each => each.id === id)

/** Makes the caller the only writer of an archive, and returns its number. */
const open = defineGuarded<OpenArchiveRequest>(
  'META.ARCHIVE.OPEN',
  ({ id }) => id,
  { id: text, location: text, nonce: id },
  (keyspace, request) => {
    const known = find(keyspace, request.id)
    if (known?.nonce === request.nonce) return json({ writer: known.writer })
    const writer = loadCluster(keyspace).epoch + 1
    const { id, location, nonce } = request
    put(keyspace, id, { ...known, id, location, nonce, writer })
    if (known === undefined)
      appendEvent(keyspace, {
        kind: 'archive',
        message: `the archive ${id} in ${location} started`,
        cause: 'continuous backup was requested',
      })
    return json({ writer })
  },
)

const gap = defineGuarded<ArchiveGapRequest>(
  'META.ARCHIVE.GAP',
  ({ id }) => id,
  { id: text, writer: id, why: optional(text), throughMs: value => id(value) && (value as number) < 2 ** 48 },
  (keyspace, { id, writer, why, throughMs }) => {
    const known = find(keyspace, id)
    if (known?.writer !== writer) throw new RoundhouseError('ARCHIVE_TAKEN', { id })
    // Before its first backup, an archive has nothing to lose.
    const coverage = why === undefined ? 'covered' : known.coverage && 'gap'
    if (coverage === undefined || coverage === known.coverage) return json({})
    put(keyspace, id, { ...known, coverage })
    const name = `the archive ${id} in ${known.location}`
    const after = throughMs === 0 ? '' : ` after ${new Date(throughMs).toISOString()}`
    if (why !== undefined)
      appendEvent(keyspace, { kind: 'archive_gap', message: `${name} has a gap${after}`, cause: why })
    else if (known.coverage === 'gap')
      appendEvent(keyspace, {
        kind: 'archive',
        message: `${name} can be restored again from now on`,
        cause: 'a new backup has closed its gap',
      })
    return json({})
  },
)

const remove = defineGuarded<{ id: string }>(
  'META.ARCHIVE.REMOVE',
  ({ id }) => id,
  { id: text },
  (keyspace, { id }) => {
    if (find(keyspace, id) !== undefined) put(keyspace, id, null)
    return json({})
  },
)

export const archiveCommands: readonly Command[] = [open, gap, remove]
