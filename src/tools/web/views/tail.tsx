/**
 * The live tail of a stream. For a busy stream it reads only the newest records of each second, so that the browser is not
 * flooded, and says what it leaves out.
 */
import { useEffect, useRef, useState } from 'preact/hooks'
import type { StreamView } from '../../../base/api/json/stream-view.ts'
import { amount } from '../../../base/lib/plural.ts'
import { isDenial, type Problem, problemOf } from '../api.ts'
import { newestRecords } from '../newest.ts'
import { ErrorMessage } from '../parts.tsx'
import type { ShownRecord } from '../seek.ts'
import { RecordList } from './record-list.tsx'
import { readRecords } from './records.tsx'

interface Progress {
  readonly records: readonly ShownRecord[]
  /** The next offset to read in each partition that has been read. */
  readonly next: ReadonlyMap<number, number>
  readonly skipped: number
}

export function Tail({ stream }: { readonly stream: StreamView }) {
  const { name, parts } = stream
  const [{ records, next, skipped }, setProgress] = useState<Progress>({
    records: [],
    next: new Map(),
    skipped: 0,
  })
  const [isPaused, setPaused] = useState(false)
  const [problem, setProblem] = useState<Problem | null>(null)
  const isReading = useRef(false)
  const [closing] = useState(() => new AbortController())
  useEffect(() => () => closing.abort(), [])

  // Retention or truncation may have deleted a record since it was read.
  const shown = records.filter(({ partition, offset }) => offset >= (parts[partition]?.start ?? 0))
  const responding = parts.filter(({ error }) => error === null)
  const unread = responding.map(part => ({
    ...part,
    start: Math.max(part.start, next.get(part.partition) ?? 0),
  }))
  const read = async () => {
    const found = await newestRecords(shown, unread, (partition, from, max) =>
      readRecords(name, partition, String(from), max, closing.signal),
    )
    const omitted = found.left.filter(({ partition }) => next.has(partition))
    setProgress({
      records: found.records,
      next: new Map([
        ...next,
        ...unread.map(each => [each.partition, Math.max(each.start, each.end)] as const),
      ]),
      skipped: omitted.reduce((sum, { start, end }) => sum + end - start, skipped),
    })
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

  const total = parts.reduce((sum, part) => sum + part.records, 0)
  const downCount = parts.length - responding.length
  const isBehind = unread.some(({ start, end }) => start < end)
  return (
    <section class="tail">
      <header>
        <h2>Live tail</h2>
        <button type="button" aria-pressed={isPaused} onClick={() => setPaused(!isPaused)}>
          {isPaused ? 'Resume' : 'Pause'}
        </button>
        {shown.length > 0 && total > shown.length && (
          <small role="note">
            Showing {shown.length} of {amount(total, 'record')}
            {skipped > 0 && `; ${amount(skipped, 'offset')} skipped to keep up`}. Seek to read all.
          </small>
        )}
      </header>
      {problem !== null && <ErrorMessage problem={problem} />}
      {downCount > 0 && (
        <p class="error-message" role="alert">
          The tail cannot read {downCount} of {amount(parts.length, 'partition')}, so records may be missing.
        </p>
      )}
      {shown.length > 0 ? (
        <RecordList label="Records, newest first" records={shown} isCompacted={stream.isCompacted} />
      ) : problem !== null || isPaused ? null : isBehind ? (
        <p class="waiting">Loading…</p>
      ) : (
        downCount === 0 && <p class="waiting">No recent records. New ones appear here as they arrive.</p>
      )}
    </section>
  )
}
