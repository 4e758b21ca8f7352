import { clusterEventsMax } from '../../../base/api/event-log/cluster-event.ts'
import { eventKindNames, kindsOf, parseEventTime } from '../../../base/api/event-log/filters.ts'
import { type EventGroup, foldEvents, single } from '../../../base/api/event-log/fold.ts'
import {
  type ClusterEventJson,
  type EventPageJson,
  eventPageJson,
} from '../../../base/api/json/cluster-events.ts'
import { isTransient } from '../../../base/errors.ts'
import type { ListEventsRequest } from '../../../base/gen/roundhouse/v1/admin.ts'
import { pause } from '../../../base/lib/clock.ts'
import { colorsFor } from '../core/colors.ts'
import { clusterSubcommand, type Nodes } from '../core/connection.ts'
import { countText, isJson, printJson } from '../core/print.ts'
import { type Input, type Shell, UsageError } from '../core/shell.ts'
import { integerOf } from '../streams/streams.ts'
import { pollMs, WaitingNotes } from './waiting.ts'

const metaShard = 4096
const kindWidth = Math.max(...eventKindNames.map(kind => kind.length))
const noQuorum = 'the responding node has no quorum, so it may lack events'

export const eventsSubcommand = clusterSubcommand({
  path: ['events'],
  whenOutputCloses: () => 'stop',
  maySucceedAfterSignal: ({ options }) => options.follow === true,
  summary: 'List what has happened in the cluster and why: failures, moves, backups and changes',
  options: {
    since: {
      kind: 'text',
      describe: 'Start at an age, such as 12h, or at a time, such as "2026-11-20 02:00" (local)',
      elsewhere: ['from'],
    },
    until: { kind: 'text', describe: 'End at an age or a time', elsewhere: ['to'] },
    kind: {
      kind: 'list',
      describe: 'Show only these kinds, separated by commas; node stands for all that start with node_',
      elsewhere: ['type'],
    },
    of: {
      kind: 'text',
      describe: 'Show only the events that concern the node with this ID',
      elsewhere: ['node-id'],
    },
    shard: { kind: 'text', describe: 'Show only the events of this shard, or of meta' },
    limit: { kind: 'text', describe: 'Show only this many of the latest events', elsewhere: ['max', 'tail'] },
    all: { kind: 'boolean', describe: 'List each move, snapshot and flush instead of summaries' },
    follow: { kind: 'boolean', alias: 'f', describe: 'Keep printing new events', elsewhere: ['watch'] },
  },
  examples: [
    ['events --since 12h', 'oldest first, with times in UTC'],
    ['events --of node2 --kind node,disk', 'the outages and disk problems of one node'],
    ['events --kind flush,stream', 'who deleted data, and the time for restore --at'],
    ['events --follow -o json', 'prints one JSON object per line'],
  ],
  notes: `Any node responds, even without a quorum. The kinds are ${eventKindNames.join(', ')}.`,
  async run(nodes, input, shell) {
    const request = requestOf(input)
    const page = await fetchPage(nodes, request)
    const isFollowing = input.options.follow === true
    if (isJson(input) && !isFollowing) return printJson(shell.stdout, page)
    if (page.omitted > 0) shell.stderr.write(`${countText(page.omitted, 'earlier event')} not shown\n`)
    if (page.events.length === 0 && !isFollowing) shell.stdout.write('no events\n')
    print(page.events, input, shell)
    if (isFollowing) await follow(nodes, request, page, input, shell)
    else if (!page.current) shell.stderr.write(`${noQuorum}\n`)
  },
})

/** Reads an option that is an age or a time, in ms since 1970. */
export function timeOf(options: Input['options'], name: string): bigint | undefined {
  if (options[name] === undefined) return undefined
  const ms = parseEventTime(String(options[name]), Date.now(), true)
  if (ms !== null) return BigInt(Math.floor(ms))
  throw new UsageError([
    `--${name}: ${JSON.stringify(options[name])} is not an age, such as 12h, or a time, such as "2026-11-20 02:00"`,
  ])
}

function requestOf({ options }: Input): ListEventsRequest {
  const kinds = [options.kind ?? []].flat().flatMap(words => String(words).split(','))
  const unknown = kinds.find(word => kindsOf(word).length === 0)
  if (unknown !== undefined)
    throw new UsageError([`--kind: ${JSON.stringify(unknown)} is not one of ${eventKindNames.join(', ')}`])
  const { shard, limit = clusterEventsMax } = options
  return {
    sinceMs: timeOf(options, 'since'),
    untilMs: timeOf(options, 'until'),
    kinds,
    nodeId: String(options.of ?? ''),
    shardId:
      shard === undefined
        ? undefined
        : shard === 'meta'
          ? metaShard
          : integerOf(shard, '--shard', 0, metaShard),
    limit: integerOf(limit, '--limit', 1, clusterEventsMax),
  }
}

async function fetchPage(nodes: Nodes, request: ListEventsRequest): Promise<EventPageJson> {
  return eventPageJson(await nodes.admin('listEvents', request))
}

/** Runs until it is interrupted, and outlasts an outage of all nodes. */
async function follow(
  nodes: Nodes,
  request: ListEventsRequest,
  first: EventPageJson,
  input: Input,
  shell: Shell,
) {
  const notes = new WaitingNotes(shell)
  // An event without an ID is returned with every page, and once more when it has been recorded.
  const identityOf = (event: ClusterEventJson) => JSON.stringify({ ...event, id: null })
  const unrecorded = new Set(first.events.filter(({ id }) => id === null).map(identityOf))
  const isNew = (event: ClusterEventJson) => {
    const identity = identityOf(event)
    const wasShown = unrecorded.has(identity)
    if (event.id === null) unrecorded.add(identity)
    else unrecorded.delete(identity)
    return !wasShown
  }
  for (let page = first; ; ) {
    if (!page.current) notes.show(noQuorum)
    await pause(pollMs, shell.signal)
    if (shell.signal.aborted) return
    try {
      page = await fetchPage(nodes, { ...request, after: BigInt(page.cursor), limit: clusterEventsMax })
      print(page.events.filter(isNew), input, shell)
      await shell.stdout.drained?.()
    } catch (error) {
      if (shell.signal.aborted) return
      if (!isTransient(error)) throw error
      page = { ...page, current: true }
      notes.show('no node responds')
    }
  }
}

function print(events: readonly ClusterEventJson[], input: Input, shell: Shell): void {
  if (isJson(input)) {
    for (const event of events) printJson(shell.stdout, event)
    return
  }
  const { all, shard } = input.options
  const groups = all === true || shard !== undefined ? events.map(single) : foldEvents(events)
  if (groups.length > 0) shell.stdout.write(groups.map(group => lineOf(group, shell)).join(''))
}

function lineOf({ events, message }: EventGroup, { stdout, env }: Shell): string {
  const { id, time, kind, severity, cause, restore_at } = events[0]!
  const colors = colorsFor(stdout, env)
  const color = severity === 'error' ? colors.red : severity === 'warning' ? colors.yellow : String
  const note = id === null ? ' [not replicated yet]' : ''
  const undo = restore_at === null ? '' : `; just before: --at ${restore_at}`
  return `${colors.dim(time)}  ${color(escaped(kind).padEnd(kindWidth))}  ${escaped(`${message}; cause: ${cause}`)}${undo}${note}\n`
}

/** Names and errors come from users. They must not control the terminal, reorder its text or forge a line. */
function escaped(text: string): string {
  return text.replaceAll(
    /[\p{Cc}\p{Bidi_Control}\p{Zl}\p{Zp}]/gu,
    char => `\\u${char.charCodeAt(0).toString(16).padStart(4, '0')}`,
  )
}
