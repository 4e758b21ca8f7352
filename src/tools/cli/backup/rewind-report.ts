/** What `restore --rewind` prints before and after it changes anything. */

import { timeText } from '../../../backup/archive/moment.ts'
import type { Undo } from '../../../backup/restore/rewind/ports.ts'
import type { Preview } from '../../../backup/restore/rewind/preview.ts'
import { jsonOf } from '../../../base/api/json/bytes.ts'
import type { InspectRewindResponse, WaitingClient } from '../../../base/gen/roundhouse/v1/admin.ts'
import { quote } from '../../../base/lib/bytes.ts'
import { shellWords } from '../../../base/lib/shell-words.ts'
import { countText } from '../core/print.ts'

type Counts = NonNullable<Preview['geoObjects']>

const noUndo = 'it cannot be undone, because the cluster has no working continuous backup'

const namedClientsMax = 20

function clientText({ nodeId, address, user, name, database, key }: WaitingClient): string {
  const about = [user && `user ${user}`, name.length > 0 && `name ${quote(name)}`, `at node ${nodeId}`]
  const what = key === undefined ? 'a key' : quote(key)
  return `${address} (${about.filter(Boolean).join(', ')}) waits for ${what} in database ${database}`
}

/** No hold reaches a job that a worker has already taken, and a worker is only visible while it waits for the next. */
function waitingLines({ waiting, waitingCount }: InspectRewindResponse): string[] {
  if (waitingCount === 0) return []
  const named = waiting.slice(0, namedClientsMax).map(clientText)
  return [
    'these connections wait for jobs in the selected keys; stop their workers first, or the jobs that they are running will write into the restored data:',
    ...[...named, ...(waitingCount > named.length ? [`and ${waitingCount - named.length} more`] : [])].map(
      line => `  ${line}`,
    ),
  ]
}

export function previewText(
  { databases, geoObjects, streams, skipped }: Preview,
  inspected: InspectRewindResponse,
  at: string,
  hasUndo: boolean,
): string {
  const countsText = (
    { onlySaved, both, onlyCurrent }: Counts,
    noun: string,
    names: readonly Buffer[] = [],
  ) => {
    const examples = names.length === 0 ? '' : ` (such as ${names.map(name => quote(name)).join(', ')})`
    return `delete ${countText(onlyCurrent, noun)}${examples}, reset ${both}, bring back ${onlySaved}`
  }
  const hasGeoObjects = geoObjects !== null && Object.values(geoObjects).some(count => count > 0)
  const changes = [
    ...databases.map(each => `database ${each.database}: ${countsText(each, 'key', each.currentNames)}`),
    ...(hasGeoObjects ? [`geo objects: ${countsText(geoObjects, 'object')}`] : []),
    ...streams.map(({ name, saved, current }) => {
      if (saved === null) return `stream ${name}: delete it, with ${countText(current ?? 0, 'record')}`
      const records = countText(saved, 'record')
      const change = current === null ? `bring it back with ${records}` : `go from ${current} to ${records}`
      return `stream ${name}: ${change}, and reset the offsets of its groups`
    }),
    ...skipped.map(text => `leave out ${text}`),
  ]
  return [
    `a rewind to ${at} would:`,
    ...(changes.length === 0 ? ['find no selected data, then or now'] : changes).map(line => `  ${line}`),
    ...waitingLines(inspected),
    'it also discards what is written to this data until it starts, and makes all clients wait while it runs',
    hasUndo
      ? 'it prints the command that undoes it'
      : `${noUndo}; to keep the current data, run "roundhouse backup" first`,
  ].join('\n')
}

export function previewJson(
  { databases, geoObjects, streams, skipped }: Preview,
  { waiting, waitingCount }: InspectRewindResponse,
  addedBytes: number,
  at: string,
  hasUndo: boolean,
) {
  const countsJson = ({ onlySaved, both, onlyCurrent }: Counts) => ({
    deleted: onlyCurrent,
    replaced: both,
    added: onlySaved,
  })
  return {
    at,
    databases: databases.map(each => ({
      database: each.database,
      ...countsJson(each),
      deleted_keys: each.currentNames.map(name => jsonOf(name)),
    })),
    geo_objects: geoObjects && countsJson(geoObjects),
    streams: streams.map(({ name, saved, current }) => ({ name, records_now: current, records_then: saved })),
    skipped,
    added_bytes: addedBytes,
    waiting_count: waitingCount,
    waiting: waiting.map(({ nodeId, address, user, name, database, key }) => ({
      node: nodeId,
      address,
      user: user || null,
      name: jsonOf(name),
      database,
      key: key === undefined ? null : jsonOf(key),
    })),
    can_be_undone: hasUndo,
    dry_run: true,
  }
}

export const undoText = ({ undoCommand }: Undo) =>
  undoCommand.length === 0 ? noUndo : `to undo it: roundhouse ${shellWords(undoCommand)}`

export function undoJson({ undoCommand, undoMs }: Undo) {
  const hasUndo = undoCommand.length > 0
  return { undo_at: hasUndo ? timeText(Number(undoMs)) : null, undo_command: hasUndo ? undoCommand : null }
}
