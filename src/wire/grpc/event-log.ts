/** Admin.ListEvents and Admin.RecordBackup. The HTTP API shares the former. */
import { clusterEventKinds, clusterEventsMax } from '../../api/event-log/cluster-event.ts'
import { defaultEventLimit, eventKindNames, kindsOf } from '../../api/event-log/filters.ts'
import { RoundhouseError } from '../../errors.ts'
import {
  AdminService,
  ListEventsRequest,
  ListEventsResponse,
  RecordBackupRequest,
  RecordBackupResponse,
} from '../../gen/roundhouse/v1/admin.ts'
import { backupEvent } from '../../metadata/event-log/changes.ts'
import { encodeMessage } from '../../net/grpc/proto-io.ts'
import type { Service } from '../../node/ports.ts'
import type { ProtocolOptions } from '../shared/options.ts'
import type { Handlers } from './call.ts'
import { rawMethod, unaryOf } from './method.ts'

export const eventLogMethods = {
  listEvents: rawMethod(AdminService.listEvents, ListEventsRequest),
  recordBackup: rawMethod(AdminService.recordBackup, RecordBackupRequest),
}

export function eventLogHandlers({ onUnexpected }: ProtocolOptions): Handlers<typeof eventLogMethods> {
  const unary = unaryOf(onUnexpected)
  return {
    listEvents: unary<ListEventsRequest>(async (request, service) =>
      encodeMessage(ListEventsResponse, await listEvents(service, request)),
    ),
    recordBackup: unary<RecordBackupRequest>(async (request, service) => {
      await recordBackup(service, request)
      return encodeMessage(RecordBackupResponse, {})
    }),
  }
}

const numberOf = (value: bigint | undefined) => (value === undefined ? undefined : Number(value))

export async function listEvents(
  { eventLog }: Service,
  request: ListEventsRequest,
): Promise<ListEventsResponse> {
  const { kinds, nodeId, shardId, limit } = request
  const unknown = kinds.find(word => kindsOf(word).length === 0)
  if (unknown !== undefined)
    throw new RoundhouseError('INVALID_ARGUMENT', {
      what: `kind ${JSON.stringify(unknown.slice(0, 64))}`,
      accepted: eventKindNames.join(', '),
    })
  if (limit > clusterEventsMax)
    throw new RoundhouseError('INVALID_ARGUMENT', { what: 'limit', accepted: `at most ${clusterEventsMax}` })
  const { events, cursor, omitted, isCurrent } = await eventLog.list({
    sinceMs: numberOf(request.sinceMs),
    untilMs: numberOf(request.untilMs),
    kinds: kinds.length === 0 ? undefined : [...new Set(kinds)].flatMap(kindsOf),
    node: nodeId || undefined,
    shard: shardId,
    after: request.after === undefined ? undefined : Math.min(Number(request.after), Number.MAX_SAFE_INTEGER),
    limit: limit || defaultEventLimit,
  })
  return {
    events: events.map(({ id, atMs, kind, message, cause, nodes = [], shard, actor = '' }) => ({
      id: id === null ? undefined : BigInt(id),
      timeMs: BigInt(atMs),
      kind,
      severity: clusterEventKinds[kind].severity,
      message,
      cause,
      nodeIds: [...nodes],
      shardId: shard,
      actor,
    })),
    cursor: BigInt(cursor),
    omitted,
    current: isCurrent,
  }
}

function recordBackup({ eventLog }: Service, request: RecordBackupRequest): Promise<void> {
  const { backupId, directory, keys, records, bytes, error } = request
  if (backupId === '')
    throw new RoundhouseError('INVALID_ARGUMENT', { what: 'backup_id', accepted: 'a unique ID' })
  const outcome = { directory, keys: Number(keys), records: Number(records), bytes: Number(bytes), error }
  // The caller's view of the node fills in an empty cause (auth/attributed-service.ts).
  return eventLog.record({ ...backupEvent(outcome, ''), key: `manual backup ${backupId}` })
}
