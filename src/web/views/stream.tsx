/** One stream: its partitions, who reads it and how far, and its last records as they come. */
import { useState } from 'preact/hooks'
import type { GroupView, StreamView as View } from '../../api/json/stream-view.ts'
import { amount } from '../../lib/plural.ts'
import { call, get } from '../api.ts'
import { bytesText, countText, durationText } from '../format.ts'
import type { Live } from '../live.ts'
import { Command, Form, Heads, NodeName, Trouble, useAction, useLoaded } from '../parts.tsx'
import { keptText } from './streams.tsx'
import { Tail } from './tail.tsx'

const everyMs = 1_000

export function StreamView({ name, live }: { readonly name: string; readonly live: Live }) {
  const path = `/page/streams/${encodeURIComponent(name)}`
  const { value: stream, problem, reload } = useLoaded(path, signal => get<View>(path, signal), everyMs)
  if (stream === null)
    return (
      <>
        <h1>{name}</h1>
        {problem === null ? <p class="waiting">Asking for the stream …</p> : <Trouble problem={problem} />}
      </>
    )
  const { parts, groups, records, bytes, retentionMs, retentionBytes } = stream
  const most = Math.max(1, ...parts.map(({ start, end }) => end - start))
  return (
    <>
      <h1>{name}</h1>
      <p class="lead">
        {records === null
          ? 'Not all partitions answer'
          : `${amount(records, 'record')} in ${amount(parts.length, 'partition')}`}
        {bytes === null ? '' : `, ${bytesText(bytes)}`}, kept {keptText(retentionMs, retentionBytes)}.
      </p>
      {problem !== null && <Trouble problem={problem} />}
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
              ['', 'share-cell', 'Share of the largest'],
              ['First', 'number'],
              ['Next', 'number'],
              ['Size', 'number'],
              'Last record',
            ]}
          />
          <tbody>
            {parts.map(({ partition, shard, leader, start, end, bytes, lastMs, error }) => (
              <tr key={partition}>
                <th scope="row" class="number">
                  <a href={`#/shards/${shard}`}>{partition}</a>
                </th>
                <td>
                  <NodeName nodes={live.picture?.cluster.nodes ?? []} name={leader} />
                </td>
                {error === null ? (
                  <>
                    <td class="number">{countText(end - start)}</td>
                    <td class="share-cell">
                      <i class="share" style={{ width: `${(100 * (end - start)) / most}%` }} />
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
        <p>Who reads this stream is not known: a leader is missing, or you may not see it.</p>
      ) : groups.length === 0 ? (
        <p>
          Nobody reads {name} in a group. This does:{' '}
          <Command words={['consume', name, '--group', 'NAME', '--follow']} />
        </p>
      ) : (
        groups.map(group => <Group key={group.name} group={group} />)
      )}
    </>
  )
}

function Group({ group: { name, state, members, parts } }: { readonly group: GroupView }) {
  const lag = parts.reduce((sum, part) => sum + part.lag, 0)
  const most = Math.max(1, ...parts.map(part => part.lag))
  return (
    <section class="group">
      <h3>{name}</h3>
      <p>
        {lag === 0 ? 'Has read everything' : `${amount(lag, 'record')} behind`}, {amount(members, 'member')}
        {state === 'moving' ? ', partitions change hands' : ''}.
      </p>
      <ol class="lags" start={0}>
        {parts.map(({ lag, member }, partition) => (
          <li
            key={partition}
            class={member === null ? 'free' : ''}
            title={member === null ? 'Nobody reads it' : `Read by ${member}`}
          >
            <span class="column">
              <i style={{ height: `${(100 * lag) / most}%` }} />
            </span>
            <small>{partition}</small>
            <span class="unseen">: {amount(lag, 'record')} behind</span>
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
        aria-label="Key of the record"
        placeholder="Key, if any"
        value={key}
        onInput={event => setKey(event.currentTarget.value)}
      />
      <button type="submit" disabled={value === ''}>
        Append
      </button>
      {problem !== null && <Trouble problem={problem} />}
    </Form>
  )
}

const agoText = (ms: number) => `${durationText(Math.max(0, Date.now() - ms))} ago`
