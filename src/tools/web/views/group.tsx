/** One consumer group of a stream: its lag, its members and its offsets. */
import { useState } from 'preact/hooks'
import { totalLag } from '../../../base/api/group-lag.ts'
import type { GroupView, StreamView } from '../../../base/api/json/stream-view.ts'
import { amount } from '../../../base/lib/plural.ts'
import { rangesText } from '../format.ts'
import { Table } from '../table.tsx'

/** The details start closed if those of all groups would have more rows than this. */
const openRowsMax = 32

interface Props {
  readonly group: GroupView
  readonly stream: StreamView
  readonly onSeek: (partition: number, offset: number) => void
}

export function Group(props: Props) {
  const { name, state, members, parts } = props.group
  const { isCompacted, groupCount } = props.stream
  const [isOpen, setOpen] = useState(groupCount * parts.length <= openRowsMax)
  const behindText = (lag: number | null) =>
    lag === null ? 'lag unknown' : `${amount(lag, isCompacted ? 'offset' : 'record')} behind`
  const lags = parts.map(({ lag }) => lag)
  const total = totalLag(lags)
  const max = Math.max(1, ...lags.map(lag => lag ?? 0))
  const labelStep = parts.length <= 16 ? 1 : parts.length <= 50 ? 5 : parts.length <= 100 ? 10 : 20
  return (
    <section class="group" aria-label={`Group ${name}`}>
      <h3>{name}</h3>
      <p>
        {lags.includes(null)
          ? `At least ${behindText(total)}`
          : total === 0
            ? 'Caught up'
            : behindText(total)}
        , {amount(members.length, 'member')}
        {state === 'moving' ? ', reassigning partitions' : ''}.
      </p>
      <ol class={labelStep > 1 ? 'lags dense' : 'lags'} start={0}>
        {parts.map(({ lag, member }, partition) => (
          <li
            key={partition}
            class={member === null ? 'free' : ''}
            title={`Partition ${partition}: ${behindText(lag)}, ${member === null ? 'not assigned' : `read by ${member}`}`}
          >
            <span class="column">
              <i style={{ height: `${(100 * (lag ?? 0)) / max}%` }} />
            </span>
            <small class={partition % labelStep === 0 ? '' : 'unseen'}>{partition}</small>
            <span class="unseen">: {behindText(lag)}</span>
          </li>
        ))}
      </ol>
      <details open={isOpen} onToggle={event => setOpen(event.currentTarget.open)}>
        <summary>Members and offsets</summary>
        {isOpen && members.length > 0 && <Members {...props} />}
        {isOpen && <Offsets {...props} />}
      </details>
    </section>
  )
}

function Members({ group: { name, members, parts } }: Props) {
  const rows = members.map(member => {
    const owned = parts.flatMap((part, partition) => (part.member === member ? [partition] : []))
    const lags = owned.map(partition => parts[partition]!.lag)
    return [
      <span class="name">{member}</span>,
      <span class="name">{rangesText(owned) || 'none'}</span>,
      lagText(lags.includes(null) ? null : totalLag(lags)),
    ]
  })
  return (
    <Table label={`Members of ${name}`} heads={['Member', 'Partitions', ['Lag', 'number']]} rows={rows} />
  )
}

function Offsets({ group: { name, parts }, stream, onSeek }: Props) {
  const rows = parts.map(({ committed, lag, member }, partition) => {
    const { start, end } = stream.parts[partition]!
    // A group that has no offset, or one that retention has passed, resumes at the start.
    const seek = () => onSeek(partition, Math.max(start, committed ?? 0))
    return [
      partition,
      committed ?? 'none',
      lag === null ? 'unknown' : end,
      lag === null || lag === 0 ? (
        lagText(lag)
      ) : (
        <button type="button" class="link" title="Show the unread records" onClick={seek}>
          {lagText(lag)}
        </button>
      ),
      <span class="name">{member ?? 'none'}</span>,
    ]
  })
  return (
    <Table
      label={`Offsets of ${name}`}
      heads={[
        ['Partition', 'number'],
        ['Committed', 'number'],
        ['End', 'number'],
        ['Lag', 'number'],
        'Member',
      ]}
      rows={rows}
    />
  )
}

const lagText = (lag: number | null) => lag?.toLocaleString('en') ?? 'unknown'
