/**
 * The live tail of a stream. For a busy stream it reads only the latest records of each second, so that the browser is not
 * flooded, and says what it leaves out.
 */
import { useEffect, useRef, useState } from 'preact/hooks'
import type { StreamView } from '../../../base/api/json/stream-view.ts'
import { amount } from '../../../base/lib/plural.ts'
import { isDenial, type Problem, problemOf } from '../api.ts'
import { ErrorMessage } from '../parts.tsx'
import type { ShownRecord } from '../seek.ts'
import { RecordList } from './record-list.tsx'
import { readRecords } from './records.tsx'

const shownMax = 100
/** The most offsets that one update reads from all partitions. It allows each of 1,024 partitions one. */
const offsetsAtOnceMax = 2_000

export function Tail({ stream }: { readonly stream: StreamView }) {
  const { name, parts } = stream
  const [records, setRecords] = useState<readonly ShownRecord[] | null>(null)
  const [skipped, setSkipped] = useState(0)
  const [isPaused, setPaused] = useState(false)
  const [problem, setProblem] = useState<Problem | null>(null)
  /** The next offset to read in each partition. Null until the first read has succeeded. */
  const next = useRef<number[] | null>(null)
  const isReading = useRef(false)

  const read = async () => {
    const unread = parts.map(({ partition, start }) => Math.max(start, next.current?.[partition] ?? 0))
    const activeCount = parts.filter(({ partition, end }) => unread[partition]! < end).length
    const share = Math.min(shownMax, Math.floor(offsetsAtOnceMax / activeCount))
    const from = parts.map(({ partition, end }) => Math.max(unread[partition]!, end - share))
    const count = parts.reduce((sum, { partition, end }) => sum + Math.max(0, end - from[partition]!), 0)
    const left = from.reduce((sum, offset, partition) => sum + offset - unread[partition]!, 0)
    const cursor = from.map((offset, partition) => `${partition}:${offset}`).join(',')
    const found = count === 0 ? [] : await readRecords(name, { max: String(count), from: cursor })
    for (const { partition, offset } of found) from[partition] = offset + 1
    if (next.current !== null) setSkipped(before => before + left)
    next.current = from
    setRecords(before => [...found, ...(before ?? [])].sort(newestFirst).slice(0, shownMax))
  }

  useEffect(() => {
    if (isPaused || isReading.current || isDenial(problem)) return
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

  // Retention or truncation may have deleted a record since it was read.
  const shown = (records ?? []).filter(({ partition, offset }) => offset >= (parts[partition]?.start ?? 0))
  const total = parts.reduce((sum, part) => sum + part.records, 0)
  return (
    <section class="tail">
      <header>
        <h2>Live tail</h2>
        <button type="button" aria-pressed={isPaused} onClick={() => setPaused(!isPaused)}>
          {isPaused ? 'Resume' : 'Pause'}
        </button>
        {records !== null && total > shown.length && (
          <small role="note">
            Showing {shown.length} of {amount(total, 'record')}
            {skipped > 0 && `; ${amount(skipped, 'offset')} skipped to keep up`}. Seek to read all.
          </small>
        )}
      </header>
      {problem !== null && <ErrorMessage problem={problem} />}
      {shown.length === 0 ? (
        <p class="waiting">No recent records. New ones appear here as they arrive.</p>
      ) : (
        <RecordList label="Records, newest first" records={shown} isCompacted={stream.isCompacted} />
      )}
    </section>
  )
}

const newestFirst = (a: ShownRecord, b: ShownRecord) =>
  Date.parse(b.timestamp) - Date.parse(a.timestamp) || b.offset - a.offset
