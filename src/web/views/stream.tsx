/** One stream: its latest records, partitions and consumer groups. */
import { useState } from 'preact/hooks'
import type { GroupView, StreamView as View } from '../../api/json/stream-view.ts'
import { amount } from '../../lib/plural.ts'
import { call, get } from '../api.ts'
import { bytesText, countText, durationText } from '../format.ts'
import type { Live } from '../live.ts'
import { Command, ErrorMessage, Form, Heads, NodeName, useAction, useLoaded } from '../parts.tsx'
import { retentionText } from './streams.tsx'
import { Tail } from './tail.tsx'

const everyMs = 1_000

export function StreamView({ name, live }: { readonly name: string; readonly live: Live }) {
  const path = `/page/streams/${encodeURIComponent(name)}`
  const { value: stream, problem, reload } = useLoaded(path, signal => get<View>(path, signal), everyMs)
  if (stream === null)
    return (
      <>
        <h1>{name}</h1>
        {problem === null ? <p class="waiting">Loading…</p> : <ErrorMessage problem={problem} />}
      </>
    )
  const { parts, groups, records, bytes, retentionMs, retentionBytes, isCompacted, partitioner } = stream
  const max = Math.max(1, ...parts.map(part => part.records))
  return (
    <>
      <h1>{name}</h1>
      <p class="lead">
        {records === null
          ? 'Some partitions are not responding'
          : `${amount(records, 'record')} in ${amount(parts.length, 'partition')}`}
        {bytes === null ? '' : `, ${bytesText(bytes)}`}
        {isCompacted && ', compacted'}. Retention: {retentionText(retentionMs, retentionBytes)}. Partitioner:{' '}
        {partitioner}.
      </p>
      {problem !== null && <ErrorMessage problem={problem} />}
      <Tail name={name} parts={parts} />
      <Append name={name} onDone={reload} />
      <h2>Partitions</h2>
      <div class="scroll">
        <table class="wide">
          <Heads
            heads={[
              ['Partition', 'number'],
              'Leader',
              ['Records', 'number'],
              ['', 'share-cell', 'Relative size'],
              ['First offset', 'number'],
              ['Next offset', 'number'],
              ['Size', 'number'],
              'Last record',
            ]}
          />
          <tbody>
            {parts.map(({ partition, shard, leader, start, end, records, bytes, lastMs, error }) => (
              <tr key={partition}>
                <th scope="row" class="number">
                  <a href={`#/shards/${shard}`}>{partition}</a>
                </th>
                <td>
                  <NodeName nodes={live.overview?.cluster.nodes ?? []} name={leader} />
                </td>
                {error === null ? (
                  <>
                    <td class="number">{countText(records)}</td>
                    <td class="share-cell">
                      <i class="share" style={{ width: `${(100 * records) / max}%` }} />
                    </td>
                    <td class="number">{start}</td>
                    <td class="number">{end}</td>
                    <td class="number">{bytesText(bytes)}</td>
                    <td>{lastMs === 0 ? '–' : agoText(lastMs)}</td>
                  </>
                ) : (
                  <td class="bad" colSpan={6}>
                    {error}
                  </td>
                )}
              </tr>
            ))}
          </tbody>
        </table>
      </div>
      <h2>Consumer groups</h2>
      {groups === null ? (
        <p>The consumer groups cannot be shown. Their shard has no leader, or you do not have access.</p>
      ) : groups.length === 0 ? (
        <p>
          No consumer group reads {name}. To start one, run:{' '}
          <Command words={['consume', name, '--group', 'NAME', '--follow']} />
        </p>
      ) : (
        groups.map(group => <Group key={group.name} group={group} unit={isCompacted ? 'offset' : 'record'} />)
      )}
    </>
  )
}

function Group({
  group: { name, state, members, parts },
  unit,
}: {
  readonly group: GroupView
  readonly unit: string
}) {
  const lag = parts.reduce((sum, part) => sum + part.lag, 0)
  const max = Math.max(1, ...parts.map(part => part.lag))
  return (
    <section class="group">
      <h3>{name}</h3>
      <p>
        {lag === 0 ? 'Caught up' : `${amount(lag, unit)} behind`}, {amount(members, 'member')}
        {state === 'moving' ? ', reassigning partitions' : ''}.
      </p>
      <ol class="lags" start={0}>
        {parts.map(({ lag, member }, partition) => (
          <li
            key={partition}
            class={member === null ? 'free' : ''}
            title={member === null ? 'Not assigned' : `Read by ${member}`}
          >
            <span class="column">
              <i style={{ height: `${(100 * lag) / max}%` }} />
            </span>
            <small>{partition}</small>
            <span class="unseen">: {amount(lag, unit)} behind</span>
          </li>
        ))}
      </ol>
    </section>
  )
}

function Append({ name, onDone }: { readonly name: string; readonly onDone: () => void }) {
  const [value, setValue] = useState('')
  const [key, setKey] = useState('')
  const [append, problem] = useAction(async () => {
    const query = key === '' ? '' : `?key=${encodeURIComponent(key)}`
    await call(`/streams/${encodeURIComponent(name)}/records${query}`, {
      method: 'POST',
      headers: { 'content-type': 'text/plain' },
      body: value,
    })
    setValue('')
    onDone()
  })
  return (
    <Form class="line" onSubmit={append}>
      <input
        aria-label="Record"
        placeholder="Append a record"
        value={value}
        onInput={event => setValue(event.currentTarget.value)}
      />
      <input
        class="short"
        aria-label="Record key"
        placeholder="Key (optional)"
        value={key}
        onInput={event => setKey(event.currentTarget.value)}
      />
      <button type="submit" disabled={value === ''}>
        Append
      </button>
      {problem !== null && <ErrorMessage problem={problem} />}
    </Form>
  )
}

const agoText = (ms: number) => `${durationText(Math.max(0, Date.now() - ms))} ago`
