/** The calls that read the event log, and that add the outcome of a backup to it. */
import { clusterEventKinds, clusterEventsMax } from '../../base/api/event-log/cluster-event.ts'
import { defaultEventLimit, eventKindNames, kindsOf } from '../../base/api/event-log/filters.ts'
import { eventPageJson } from '../../base/api/json/cluster-events.ts'
import { invalid } from '../../base/errors.ts'
import type { ListEventsRequest, ListEventsResponse } from '../../base/gen/roundhouse/v1/admin.ts'
import type { NodeService } from '../../cluster/node/node-service.ts'
import { backupEvent } from '../../core/metadata/event-log/changes.ts'
import { metaGroup } from '../../core/metadata/metadata.ts'
import type { Administrator } from '../auth/operation.ts'
import { knowsStream, objectOf } from '../auth/rules/rights.ts'
import type { AdminCalls } from './call.ts'
import { integer, list, text, time, timeForms, uint64 } from './parameters.ts'

export const eventLogCalls = {
  listEvents: {
    need: 'status',
    audit: null,
    routes: [
      {
        method: 'GET',
        path: '/events',
        summary: 'Returns the cluster’s event log, oldest first, as `events -o json` does',
        parameters: {
          sinceMs: time('since', `Only events from then on: ${timeForms}`),
          untilMs: time('until', 'Only events up to this time or age'),
          kinds: list(
            'kind',
            'Only these kinds, separated by commas. `node` stands for all that start with `node_`',
            String,
          ),
          nodeId: text('node', 'Only events that concern the node with this ID'),
          shardId: integer(0, metaGroup)(
            'shard',
            `Only events of this shard. The meta shard is ${metaGroup}`,
          ),
          after: uint64(
            'after',
            'The `cursor` of an earlier response, to get the events that were recorded since',
          ),
          limit: integer(1, clusterEventsMax)(
            'limit',
            `The number of events, from 1 to ${clusterEventsMax} (default ${defaultEventLimit})`,
          ),
        },
        json: eventPageJson,
      },
    ],
    run: listEvents,
  },
  recordBackup: {
    need: 'admin',
    audit: null,
    async run({ backupId, directory, keys, records, bytes, error }, { eventLog }, { actor }) {
      if (backupId === '') throw invalid('backup_id', 'a unique ID')
      const outcome = { directory, keys: Number(keys), records: Number(records), bytes: Number(bytes), error }
      await eventLog.record({
        ...backupEvent(outcome, `requested by ${actor}`),
        actor,
        key: `manual backup ${backupId}`,
      })
      return {}
    },
  },
} satisfies Partial<AdminCalls>

const numberOf = (value: bigint | undefined) => (value === undefined ? undefined : Number(value))

async function listEvents(
  request: ListEventsRequest,
  { eventLog }: NodeService,
  { guard }: Administrator,
): Promise<ListEventsResponse> {
  const { kinds, nodeId, shardId, limit } = request
  const unknown = kinds.find(word => kindsOf(word).length === 0)
  if (unknown !== undefined)
    throw invalid(`kind ${JSON.stringify(unknown.slice(0, 64))}`, eventKindNames.join(', '))
  if (limit > clusterEventsMax) throw invalid('limit', `at most ${clusterEventsMax}`)
  const rights = guard.rights()
  const { events, cursor, omitted, isCurrent } = await eventLog.list({
    sinceMs: numberOf(request.sinceMs),
    untilMs: numberOf(request.untilMs),
    kinds: kinds.length === 0 ? undefined : [...new Set(kinds)].flatMap(kindsOf),
    node: nodeId || undefined,
    shard: shardId,
    after: request.after === undefined ? undefined : Math.min(Number(request.after), Number.MAX_SAFE_INTEGER),
    isVisible: ({ stream }) => stream === undefined || knowsStream(rights, objectOf('stream', stream)),
    limit: limit || defaultEventLimit,
  })
  return {
    events: events.map(({ id, atMs, kind, message, cause, nodes = [], shard, actor = '', restoreMs }) => ({
      id: id === null ? undefined : BigInt(id),
      timeMs: BigInt(atMs),
      kind,
      severity: clusterEventKinds[kind].severity,
      message,
      cause,
      nodeIds: [...nodes],
      shardId: shard,
      actor,
      restoreAtMs: restoreMs === undefined ? undefined : BigInt(restoreMs),
    })),
    cursor: BigInt(cursor),
    omitted,
    current: isCurrent,
  }
}
