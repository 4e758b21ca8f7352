/** The cluster's event log, newest first. */
import { useRef, useState } from 'preact/hooks'
import { clusterEventsMax } from '../../../base/api/event-log/cluster-event.ts'
import { parseEventTime } from '../../../base/api/event-log/filters.ts'
import { type EventGroup, foldEvents, single } from '../../../base/api/event-log/fold.ts'
import type { ClusterEventJson, EventPageJson } from '../../../base/api/json/cluster-events.ts'
import { Form, useAction } from '../action.tsx'
import { get } from '../api.ts'
import { ErrorMessage, useLoaded } from '../parts.tsx'

const everyMs = 2_000
const rowsPerPage = 100

const topics = {
  'All kinds': '',
  'Nodes and quorum': 'node,quorum,shards',
  Disks: 'disk',
  'Moves and snapshots': 'move,doubling,snapshot,writes',
  Quarantines: 'quarantine,recovery',
  'Backups and restores': 'backup,archive,restore',
  Upgrades: 'upgrade',
  'Administrative changes': 'admin,stream,flush,restore',
}

const fields = [
  ['since', 'Since: 12h or 2026-11-20 02:00'],
  ['until', 'Until'],
  ['node', 'Node'],
  ['shard', 'Shard'],
] as const

type Filters = Readonly<Partial<Record<'kind' | (typeof fields)[number][0], string>>>

/** `filters` come from a link such as `#/events/node/node2`. */
export function EventsView({ filters }: { readonly filters: Filters }) {
  const [typed, setTyped] = useState(filters)
  const [query, setQuery] = useState(() => queryOf(filters))
  const entered = useRef(typed)
  const { start: apply, problem } = useAction(async () => setQuery(queryOf(entered.current)))
  const enter = (changed: Filters) => {
    entered.current = { ...entered.current, ...changed }
    setTyped(entered.current)
  }
  return (
    <>
      <h1>Events</h1>
      <Form class="line event-filters" onSubmit={apply}>
        <select
          aria-label="Kind"
          value={typed.kind ?? ''}
          onChange={event => {
            enter({ kind: event.currentTarget.value })
            apply()
          }}
        >
          {Object.entries(topics).map(([title, kinds]) => (
            <option key={title} value={kinds}>
              {title}
            </option>
          ))}
        </select>
        {fields.map(([name, label]) => (
          <input
            key={name}
            name={name}
            aria-label={label}
            placeholder={label}
            value={typed[name] ?? ''}
            onInput={event => enter({ [name]: event.currentTarget.value })}
          />
        ))}
        <button type="submit">Filter</button>
        {problem !== null && <ErrorMessage problem={problem} />}
      </Form>
      <EventList key={query} query={query} />
    </>
  )
}

/** Throws an error for the user. A time without a zone is in the browser's. */
function queryOf(filters: Filters): string {
  const query = new URLSearchParams()
  for (const [name, typed] of Object.entries(filters)) {
    const text = typed.trim()
    if (text === '') continue
    if (name !== 'since' && name !== 'until') query.set(name, text)
    else {
      const ms = parseEventTime(text, Date.now(), true)
      if (ms === null) throw new Error('Enter a time such as 2026-11-20 02:00, or an age such as 12h.')
      query.set(name, new Date(ms).toISOString())
    }
  }
  return String(query)
}

function EventList({ query }: { readonly query: string }) {
  const known = useRef({ events: [] as readonly ClusterEventJson[], cursor: 0 })
  const [rows, setRows] = useState(rowsPerPage)
  const load = async (signal: AbortSignal) => {
    const { events, cursor } = known.current
    const page = await get<EventPageJson>(
      `/events?after=${cursor}&limit=${clusterEventsMax}&${query}`,
      signal,
    )
    // Each page repeats the events that have no ID yet.
    const all = [...events.filter(({ id }) => id !== null), ...page.events]
    all.sort((a, b) => Date.parse(a.time) - Date.parse(b.time))
    known.current = { events: all.slice(-2 * clusterEventsMax), cursor: page.cursor }
    const groups = new URLSearchParams(query).has('shard') ? all.map(single) : foldEvents(all)
    return { groups: groups.reverse(), isCurrent: page.current }
  }
  const { value, problem } = useLoaded(query, load, everyMs)
  if (value === null)
    return problem === null ? <p class="waiting">Loading…</p> : <ErrorMessage problem={problem} />
  return (
    <>
      {problem !== null && <ErrorMessage problem={problem} />}
      {!value.isCurrent && (
        <p class="notice" role="note">
          <b>This node has no quorum.</b> It shows its own copy of the log and what it has seen since.
        </p>
      )}
      {value.groups.length === 0 && <p class="waiting">There are no such events.</p>}
      <ol class="events" aria-label="Events, newest first">
        {value.groups.slice(0, rows).map(group => (
          <Row key={JSON.stringify(group.events[0])} group={group} />
        ))}
      </ol>
      {value.groups.length > rows && (
        <button type="button" onClick={() => setRows(rows + rowsPerPage)}>
          Show older events
        </button>
      )}
    </>
  )
}

function Row({ group: { events, message } }: { readonly group: EventGroup }) {
  const { id, time, kind, severity, cause, restore_at } = events[0]!
  const [isOpen, setOpen] = useState(false)
  return (
    <li class={`event-${severity}`}>
      <Time time={time} />
      <code>{kind}</code>
      <div>
        {events.length === 1 ? (
          <p>{message}</p>
        ) : (
          <details onToggle={event => setOpen(event.currentTarget.open)}>
            <summary>{message}</summary>
            {isOpen &&
              events.map(each => (
                <p key={each.id} class="caption">
                  <Time time={each.time} /> {each.message}
                  <JustBefore time={each.restore_at} />
                </p>
              ))}
          </details>
        )}
        <p class="caption">
          Cause: {cause}
          <JustBefore time={restore_at} />
          {id === null && <b> · not replicated yet</b>}
        </p>
      </div>
    </li>
  )
}

/** The option of `restore` that undoes the event. */
function JustBefore({ time }: { readonly time: string | null }) {
  return time === null ? null : (
    <>
      {' · Just before: '}
      <code>--at {time}</code>
    </>
  )
}

/** The Swedish format is that of ISO 8601, which the filters accept. */
function Time({ time }: { readonly time: string }) {
  return (
    <time dateTime={time} title={time}>
      {new Date(time).toLocaleString('sv')}
    </time>
  )
}
