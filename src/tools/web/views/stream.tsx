/** One stream: its latest records, partitions and consumer groups. */
import { useState } from 'preact/hooks'
import type { StreamView as View } from '../../../base/api/json/stream-view.ts'
import { amount } from '../../../base/lib/plural.ts'
import { Button, Form, useAction } from '../action.tsx'
import { call, get, type Problem } from '../api.ts'
import { emptyDraft, storedOf } from '../draft.ts'
import { Line } from '../fields.tsx'
import { bytesText, countText, durationText } from '../format.ts'
import type { Live } from '../live.ts'
import { Command, ErrorMessage, NodeName, useLoaded } from '../parts.tsx'
import type { Cursor } from '../seek.ts'
import { Table } from '../table.tsx'
import { bytesOf, escapedBytes } from '../text.ts'
import { useUnsaved } from '../unsaved.ts'
import { Group } from './group.tsx'
import { Pages, SeekForm } from './records.tsx'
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
  // The offsets of a deleted stream mean nothing in a new one with its name, so the ID is the key.
  return <Stream key={stream.id} stream={stream} problem={problem} live={live} reload={reload} />
}

function Stream(props: {
  readonly stream: View
  readonly problem: Problem | null
  readonly live: Live
  readonly reload: () => void
}) {
  const { stream, problem, live, reload } = props
  /** Empty while the live tail is shown. */
  const [cursors, setCursors] = useState<readonly Cursor[]>([])
  const [seeks, setSeeks] = useState(0)
  const seek = (cursor: Cursor) => {
    setCursors([cursor])
    // The new key makes the pages load again, even at the same position.
    setSeeks(seeks + 1)
  }
  const { name, parts, groups, records, bytes, retentionMs, retentionBytes, isCompacted, partitioner } =
    stream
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
      <SeekForm partitions={parts.length} cursors={cursors} onSeek={seek} />
      {cursors.length === 0 ? (
        <Tail stream={stream} />
      ) : (
        <Pages key={seeks} stream={stream} cursors={cursors} onChange={setCursors} />
      )}
      <Append name={name} onDone={reload} />
      <h2>Partitions</h2>
      <Table
        label="Partitions"
        heads={[
          ['Partition', 'number'],
          'Leader',
          ['Records', 'number'],
          ['', 'share-cell', 'Relative size'],
          ['First offset', 'number'],
          ['End', 'number'],
          ['Size', 'number'],
          'Last record',
        ]}
        rows={parts.map(({ partition, shard, leader, start, end, records, bytes, lastMs, error }) => [
          <a href={`#/shards/${shard}`}>{partition}</a>,
          <NodeName nodes={live.overview?.cluster.nodes ?? []} name={leader} />,
          ...(error === null
            ? [
                countText(records),
                <i class="share" style={{ width: `${(100 * records) / max}%` }} />,
                start,
                end,
                bytesText(bytes),
                lastMs === 0 ? '–' : agoText(lastMs),
              ]
            : [<span class="bad name">{error}</span>]),
        ])}
      />
      {parts.map(
        ({ partition, hidden }) =>
          hidden?.oldest && (
            <p key={partition}>
              Consumers of partition {partition} wait at offset {hidden.stable} for the Kafka transaction of{' '}
              <code>{hidden.oldest.id}</code>, which started {agoText(hidden.oldest.startedMs)}.
            </p>
          ),
      )}
      {parts.map(
        ({ partition, end, hidden }) =>
          hidden !== undefined &&
          hidden.stable > end && (
            <p key={partition}>
              In partition {partition}, offsets {end} to {hidden.stable - 1} are aborted.
            </p>
          ),
      )}
      <h2>Consumer groups</h2>
      {groups === null ? (
        <p>The consumer groups cannot be shown. Their shard has no leader, or you do not have access.</p>
      ) : groups.length === 0 ? (
        <p>
          No consumer group reads {name}. To start one, run:{' '}
          <Command words={['consume', name, '--group', 'NAME', '--follow']} />
        </p>
      ) : (
        groups.map(group => (
          <Group
            key={group.name}
            group={group}
            stream={stream}
            onSeek={(partition, offset) => seek({ [partition]: String(offset) })}
          />
        ))
      )}
      {groups !== null && stream.groupCount > groups.length && (
        <p>
          These are {groups.length} of {amount(stream.groupCount, 'group')}. To list all, run:{' '}
          <Command words={['stream', 'groups', name]} />
        </p>
      )}
    </>
  )
}

function Append({ name, onDone }: { readonly name: string; readonly onDone: () => void }) {
  const [value, setValue] = useState(emptyDraft)
  const [key, setKey] = useState(emptyDraft)
  useUnsaved(value.text !== '')
  const {
    start: append,
    isBusy,
    problem,
  } = useAction(async () => {
    const query = key.text === '' ? '' : `?key=${escapedBytes(bytesOf(storedOf(key)), '%')}`
    await call(`/streams/${encodeURIComponent(name)}/records${query}`, {
      method: 'POST',
      headers: { 'content-type': 'application/octet-stream' },
      body: bytesOf(storedOf(value)),
    })
    setValue(emptyDraft)
    onDone()
  })
  return (
    <Form class="line" onSubmit={append}>
      <Line label="Record" placeholder="Append a record" draft={value} isBusy={isBusy} onInput={setValue} />
      <Line
        class="short"
        label="Record key"
        placeholder="Key (optional)"
        draft={key}
        isBusy={isBusy}
        onInput={setKey}
      />
      <Button disabled={value.text === ''}>Append</Button>
      {problem !== null && <ErrorMessage problem={problem} />}
    </Form>
  )
}

const agoText = (ms: number) => `${durationText(Math.max(0, Date.now() - ms))} ago`
