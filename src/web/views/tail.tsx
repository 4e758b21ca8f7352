/**
 * The last records of a stream as they come. Where more come than anybody can read, it shows the last ones of each second
 * and says how many it left out: a busy stream must not flood the browser.
 */
import { useEffect, useRef, useState } from 'preact/hooks'
import type { JsonBytes } from '../../api/json/bytes.ts'
import type { StreamView } from '../../api/json/stream-view.ts'
import { amount } from '../../lib/plural.ts'
import { call, type Problem, problemOf } from '../api.ts'
import { Trouble } from '../parts.tsx'
import { readable, textOf } from '../text.ts'

interface ShownRecord {
  readonly partition: number
  readonly offset: number
  readonly timestamp: string
  readonly key?: JsonBytes
  readonly value: JsonBytes
  readonly headers?: Readonly<Record<string, unknown>>
}

/** Of a partition, at a time. */
const recordsAtOnce = 20
const shownMax = 100
const shortChars = 400

export function Tail({ name, parts }: { readonly name: string; readonly parts: StreamView['parts'] }) {
  const [records, setRecords] = useState<readonly ShownRecord[]>([])
  const [skipped, setSkipped] = useState(0)
  const [isPaused, setPaused] = useState(false)
  const [problem, setProblem] = useState<Problem | null>(null)
  /** By partition the offset that comes next. */
  const next = useRef(new Map<number, number>())
  const isReading = useRef(false)

  const read = async () => {
    const cursor: string[] = []
    let left = 0
    let count = 0
    for (const { partition, start, end, error } of parts) {
      const known = next.current.get(partition)
      const from = Math.max(start, known ?? 0, end - recordsAtOnce)
      if (error !== null || from >= end) continue
      if (known !== undefined) left += from - Math.max(known, start)
      cursor.push(`${partition}:${from}`)
      count += end - from
    }
    if (cursor.length === 0) return
    // Partitions that are left out of a cursor begin at their ends.
    const all = parts.map(
      ({ partition, end }) => cursor.find(each => each.startsWith(`${partition}:`)) ?? `${partition}:${end}`,
    )
    const path = `/streams/${encodeURIComponent(name)}/records?max=${count}&from=${encodeURIComponent(all.join(','))}`
    const text = await (await call(path)).text()
    const found = text
      .split('\n')
      .filter(Boolean)
      .map(line => JSON.parse(line) as ShownRecord)
    for (const { partition, offset } of found) next.current.set(partition, offset + 1)
    const newest = found.sort((a, b) =>
      a.timestamp < b.timestamp ? 1 : a.timestamp > b.timestamp ? -1 : b.offset - a.offset,
    )
    setRecords(before => [...newest, ...before].slice(0, shownMax))
    setSkipped(left)
  }

  useEffect(() => {
    // What is refused is refused the next time, too, and each time it is logged.
    if (isPaused || isReading.current || problem?.status === 403) return
    isReading.current = true
    read()
      .then(
        () => setProblem(null),
        (error: unknown) => setProblem(problemOf(error)),
      )
      .finally(() => {
        isReading.current = false
      })
  }, [parts, isPaused])

  return (
    <section class="tail">
      <header>
        <h2>Live tail</h2>
        <button type="button" aria-pressed={isPaused} onClick={() => setPaused(!isPaused)}>
          {isPaused ? 'Go on' : 'Pause'}
        </button>
        {skipped > 0 && <small>{amount(skipped, 'record')} of the last second left out</small>}
      </header>
      {problem !== null && <Trouble problem={problem} />}
      {records.length === 0 ? (
        <p class="waiting">No records yet: they appear here as they come.</p>
      ) : (
        // biome-ignore lint/a11y/noNoninteractiveTabindex: it scrolls
        <ol tabIndex={0} aria-label="Records, the newest first">
          {records.map(({ partition, offset, timestamp, key, value }) => (
            <li key={`${partition}/${offset}`}>
              <time dateTime={timestamp}>{new Date(timestamp).toLocaleTimeString('en-GB')}</time>
              <span class="place">
                {partition}/{offset}
              </span>
              <span class="key">{key === undefined ? '' : textOf(key)}</span>
              <Value text={textOf(value)} />
            </li>
          ))}
        </ol>
      )}
    </section>
  )
}

function Value({ text }: { readonly text: string }) {
  if (text.length <= shortChars) return <span class="value">{text}</span>
  return (
    <details class="value">
      <summary>{text.slice(0, shortChars)} …</summary>
      <pre>{readable(text)}</pre>
    </details>
  )
}
