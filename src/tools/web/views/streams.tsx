/** The list of streams, each with its largest consumer lag. */
import type { StreamSummary } from '../../../base/api/json/stream-view.ts'
import { get } from '../api.ts'
import { bytesText, countText, durationText } from '../format.ts'
import type { Live } from '../live.ts'
import { Command, ErrorMessage, useLoaded } from '../parts.tsx'
import { Table } from '../table.tsx'

const everyMs = 3_000

export function StreamsView({ live }: { readonly live: Live }) {
  const { value: streams, problem } = useLoaded(
    'streams',
    signal => get<StreamSummary[]>('/page/streams', signal),
    everyMs,
  )
  const { largest = [], isComplete = false } = (live.problem === null && live.overview?.lags) || {}
  const lags = new Map(largest.map(lag => [lag.stream, lag]))
  const lagText = (stream: string) => {
    const lag = lags.get(stream)
    if (lag === undefined) return isComplete ? 'none' : 'unknown'
    return `${lag.group}: ${countText(lag.records)}`
  }
  return (
    <>
      <h1>Streams</h1>
      {problem !== null && <ErrorMessage problem={problem} />}
      {streams === null ? (
        problem === null && <p class="waiting">Loading…</p>
      ) : streams.length === 0 ? (
        <div class="empty">
          <p>There are no streams yet. Create one and append some records:</p>
          <p>
            <Command words={['stream', 'create', 'orders', '--partitions', '8']} />
          </p>
          <p>
            <Command before="seq 1 1000 | " words={['produce', 'orders']} />
          </p>
        </div>
      ) : (
        <Table
          label="Streams"
          heads={[
            'Stream',
            ['Partitions', 'number'],
            ['Records', 'number'],
            ['Size', 'number'],
            'Retention',
            'Largest lag',
          ]}
          rows={streams.map(({ name, partitions, records, bytes, retentionMs, retentionBytes }) => [
            <a href={`#/streams/${encodeURIComponent(name)}`}>{name}</a>,
            partitions,
            records === null ? 'unknown' : countText(records),
            bytes === null ? 'unknown' : bytesText(bytes),
            retentionText(retentionMs, retentionBytes),
            lagText(name),
          ])}
        />
      )}
      {streams?.some(({ records }) => records === null) && (
        <p class="caption">
          A size is unknown if a partition does not respond, or if the list has too many partitions to count.
          Open the stream to see its partitions.
        </p>
      )}
    </>
  )
}

export function retentionText(retentionMs: number | null, retentionBytes: number | null): string {
  const limits = [
    ...(retentionMs === null ? [] : [durationText(retentionMs)]),
    ...(retentionBytes === null ? [] : [`${bytesText(retentionBytes)} per partition`]),
  ]
  return limits.length === 0 ? 'unlimited' : limits.join(', ')
}
