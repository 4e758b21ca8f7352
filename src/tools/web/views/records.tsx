/** Lists of a stream's records, and the form and pages for seeking. */
import { useEffect, useRef, useState } from 'preact/hooks'
import type { StreamView } from '../../../base/api/json/stream-view.ts'
import { call } from '../api.ts'
import { ErrorMessage, Form, useAction, useLoaded } from '../parts.tsx'
import { type Cursor, cursorOf, mergedPartitionsMax, pageOf, pageRecords, type ShownRecord } from '../seek.ts'
import { readable, textOf } from '../text.ts'

const shortChars = 400

export async function readRecords(
  stream: string,
  query: Record<string, string>,
  signal: AbortSignal | null = null,
): Promise<ShownRecord[]> {
  const path = `/streams/${encodeURIComponent(stream)}/records?${new URLSearchParams(query)}`
  const text = await (await call(path, { signal })).text()
  return text
    .split('\n')
    .filter(Boolean)
    .map(line => JSON.parse(line) as ShownRecord)
}

export function SeekForm(props: { readonly partitions: number; readonly onSeek: (cursor: Cursor) => void }) {
  const all = Array.from({ length: props.partitions }, (_, partition) => partition)
  const mayMerge = all.length <= mergedPartitionsMax
  const [text, setText] = useState('')
  const [selected, setSelected] = useState(mayMerge ? 'all' : '0')
  const [seek, problem] = useAction(async () =>
    props.onSeek(cursorOf(text, selected === 'all' ? all : [Number(selected)], Date.now())),
  )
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
        onChange={event => setSelected(event.currentTarget.value)}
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
      readRecords(stream.name, { partition, from, max: String(pageRecords) }, signal),
    )
    const found = await Promise.all(reads)
    return { ...pageOf(cursor, found.flat()), lasts: found.flatMap(records => records.slice(-1)) }
  })
  const hasMore = page?.lasts.some(
    last => !page.records.includes(last) || last.offset + 1 < (stream.parts[last.partition]?.end ?? 0),
  )
  // A group's link to its unread records can be far below.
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
        <RecordList label="Records, oldest first" records={page.records} />
      )}
    </section>
  )
}

export function RecordList(props: { readonly label: string; readonly records: readonly ShownRecord[] }) {
  return (
    // biome-ignore lint/a11y/noNoninteractiveTabindex: the list scrolls
    <ol tabIndex={0} aria-label={props.label}>
      {props.records.map(({ partition, offset, timestamp, key, value }) => (
        <li key={`${partition}/${offset}`}>
          {/* The Swedish format is that of ISO 8601, which the form accepts. */}
          <time dateTime={timestamp}>{new Date(timestamp).toLocaleString('sv')}</time>
          <span class="offset">
            {partition}/{offset}
          </span>
          <span class="key">{key === undefined ? '' : textOf(key)}</span>
          <Value text={textOf(value)} />
        </li>
      ))}
    </ol>
  )
}

function Value({ text }: { readonly text: string }) {
  const isJson = /^\s*[[{]/.test(text)
  const [isOpen, setOpen] = useState(false)
  if (text.length <= shortChars && !isJson) return <span class="value">{text}</span>
  return (
    <details class="value" onToggle={event => setOpen(event.currentTarget.open)}>
      <summary>{text.length > shortChars ? `${text.slice(0, shortChars)}…` : text}</summary>
      {isOpen && <pre class="user-text">{readable(text)}</pre>}
    </details>
  )
}
