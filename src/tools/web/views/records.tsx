/** The form and the pages for seeking in a stream. */
import { useEffect, useLayoutEffect, useRef, useState } from 'preact/hooks'
import type { StreamView } from '../../../base/api/json/stream-view.ts'
import { Form, useAction } from '../action.tsx'
import { call } from '../api.ts'
import { ErrorMessage, useLoaded } from '../parts.tsx'
import { type Cursor, cursorOf, mergedPartitionsMax, pageOf, pageRecords, type ShownRecord } from '../seek.ts'
import { RecordList } from './record-list.tsx'

export async function readRecords(
  stream: string,
  partition: number,
  from: string,
  max: number,
  signal: AbortSignal,
): Promise<ShownRecord[]> {
  const query = new URLSearchParams({ partition: String(partition), from, max: String(max) })
  const path = `/streams/${encodeURIComponent(stream)}/records?${query}`
  const text = await (await call(path, { signal })).text()
  return text
    .split('\n')
    .filter(Boolean)
    .map(line => JSON.parse(line) as ShownRecord)
}

export function SeekForm(props: {
  readonly partitions: number
  /** The pages that are shown. An error of the form ends when they change. */
  readonly cursors: readonly Cursor[]
  readonly onSeek: (cursor: Cursor) => void
}) {
  const all = Array.from({ length: props.partitions }, (_, partition) => partition)
  const mayMerge = all.length <= mergedPartitionsMax
  const [text, setText] = useState('')
  const [chosen, setChosen] = useState('all')
  // The stream can gain partitions while it is shown.
  const selected = chosen === 'all' && !mayMerge ? '0' : chosen
  const {
    start: seek,
    problem,
    clearProblem,
  } = useAction(async () =>
    props.onSeek(cursorOf(text, selected === 'all' ? all : [Number(selected)], Date.now())),
  )
  useLayoutEffect(clearProblem, [text, selected, props.cursors])
  return (
    <Form class="line" onSubmit={seek}>
      <input
        aria-label="Offset or time"
        placeholder="Offset, time (2026-11-20 10:00) or age (15m)"
        value={text}
        onInput={event => setText(event.currentTarget.value)}
      />
      <select
        aria-label="Partition"
        value={selected}
        onChange={event => setChosen(event.currentTarget.value)}
      >
        {mayMerge && <option value="all">All partitions</option>}
        {all.map(partition => (
          <option key={partition} value={partition}>
            Partition {partition}
          </option>
        ))}
      </select>
      <button type="submit" disabled={text.trim() === ''}>
        Seek
      </button>
      {problem !== null && <ErrorMessage problem={problem} />}
    </Form>
  )
}

/** `cursors` has the start of each page up to the one that is shown. */
export function Pages(props: {
  readonly stream: StreamView
  readonly cursors: readonly Cursor[]
  readonly onChange: (cursors: readonly Cursor[]) => void
}) {
  const { stream, cursors, onChange } = props
  const cursor = cursors.at(-1)!
  const { value: page, problem } = useLoaded(JSON.stringify(cursor), async signal => {
    const reads = Object.entries(cursor).map(([partition, from]) =>
      readRecords(stream.name, Number(partition), from, pageRecords, signal),
    )
    const found = await Promise.all(reads)
    return { ...pageOf(cursor, found.flat()), lasts: found.flatMap(records => records.slice(-1)) }
  })
  const hasMore = page?.lasts.some(
    last => !page.records.includes(last) || last.offset + 1 < (stream.parts[last.partition]?.end ?? 0),
  )
  // The pages are scrolled into view, because the user may have opened them with a group's link far below.
  const section = useRef<HTMLElement>(null)
  useEffect(() => section.current?.scrollIntoView({ block: 'nearest' }), [])
  return (
    <section class="tail" ref={section}>
      <header>
        <h2>Records</h2>
        <button type="button" disabled={cursors.length === 1} onClick={() => onChange(cursors.slice(0, -1))}>
          Previous
        </button>
        <button type="button" disabled={!hasMore} onClick={() => onChange([...cursors, page!.next])}>
          Next
        </button>
        <button type="button" onClick={() => onChange([])}>
          Live tail
        </button>
      </header>
      {problem !== null ? (
        <ErrorMessage problem={problem} />
      ) : page === null || page.records.length === 0 ? (
        <p class="waiting">{page === null ? 'Loading…' : 'There are no records from this position on.'}</p>
      ) : (
        <RecordList label="Records, oldest first" records={page.records} isCompacted={stream.isCompacted} />
      )}
    </section>
  )
}
