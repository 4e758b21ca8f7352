/**
 * The live tail of a stream. For a busy stream it shows only the latest records of each second and reports how many offsets
 * it skipped, so that the browser is not flooded.
 */
import { useEffect, useRef, useState } from 'preact/hooks'
import type { StreamView } from '../../../base/api/json/stream-view.ts'
import { amount } from '../../../base/lib/plural.ts'
import { type Problem, problemOf } from '../api.ts'
import { ErrorMessage } from '../parts.tsx'
import type { ShownRecord } from '../seek.ts'
import { RecordList, readRecords } from './records.tsx'

/** The most offsets read per partition and update. */
const recordsAtOnce = 20
const shownMax = 100

export function Tail({ name, parts }: { readonly name: string; readonly parts: StreamView['parts'] }) {
  const [records, setRecords] = useState<readonly ShownRecord[]>([])
  const [skipped, setSkipped] = useState(0)
  const [isPaused, setPaused] = useState(false)
  const [problem, setProblem] = useState<Problem | null>(null)
  /** The next offset to read in each partition. */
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
    // Partitions without new records start at their end.
    const all = parts.map(
      ({ partition, end }) => cursor.find(each => each.startsWith(`${partition}:`)) ?? `${partition}:${end}`,
    )
    const found = await readRecords(name, { max: String(count), from: all.join(',') })
    for (const { partition, offset } of found) next.current.set(partition, offset + 1)
    const newest = found.sort((a, b) =>
      a.timestamp < b.timestamp ? 1 : a.timestamp > b.timestamp ? -1 : b.offset - a.offset,
    )
    setRecords(before => [...newest, ...before].slice(0, shownMax))
    setSkipped(left)
  }

  useEffect(() => {
    // Stop polling after a denial: it would be denied and logged every time.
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
          {isPaused ? 'Resume' : 'Pause'}
        </button>
        {skipped > 0 && <small>{amount(skipped, 'offset')} skipped in the last second</small>}
      </header>
      {problem !== null && <ErrorMessage problem={problem} />}
      {records.length === 0 ? (
        <p class="waiting">No recent records. New ones appear here as they arrive.</p>
      ) : (
        <RecordList label="Records, newest first" records={records} />
      )}
    </section>
  )
}
