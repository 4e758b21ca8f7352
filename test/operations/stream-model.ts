/** What a stream must contain after a step, given what clients appended during it. */

import { isDeepStrictEqual } from 'node:util'
import { Fault } from './fault.ts'
import type { Content, Partition, Settings, Stream } from './state.ts'

/** A request is `unknown` until its response arrives, and stays so if the response does not tell. */
export type Outcome = 'unknown' | 'acknowledged' | 'rejected'

export interface Append extends Content {
  readonly stream: string
  readonly partition: number
  readonly sentMs: number
  outcome: Outcome
  offset?: number
}

export interface ExpectedStream {
  readonly settings: Settings
  /** The records that the stream had before the step, or that its copy has for certain. */
  readonly partitions: readonly Partition[]
  /** Appends that ran while the copy was made, and so may follow those records. */
  readonly mayHave: () => readonly Append[]
  /** The step has replaced the stream, so its appends may have gone to the previous one. */
  readonly isReplacement: boolean
  /** Under earlier settings, records up to this time may have superseded others. */
  readonly compactedUntilMs: number
  /** Under earlier settings, records up to this time may have expired. */
  readonly expiredUntilMs: number
}

/** How far cluster time may be from this process's clock. */
const clocksApartMs = 100

export function expectedOf({ settings, partitions }: Omit<Stream, 'id'>): ExpectedStream {
  return {
    settings,
    partitions,
    mayHave: () => [],
    isReplacement: false,
    compactedUntilMs: 0,
    expiredUntilMs: 0,
  }
}

/** Allows the deletions that the stream's settings have allowed until now, whatever its settings become. */
export function aged(stream: ExpectedStream): ExpectedStream {
  const until = (ageMs: number | null) => (ageMs === null ? 0 : Date.now() + clocksApartMs - ageMs)
  return {
    ...stream,
    compactedUntilMs: Math.max(stream.compactedUntilMs, until(stream.settings.compactAfterMs)),
    expiredUntilMs: Math.max(stream.expiredUntilMs, until(stream.settings.retentionMs)),
  }
}

/** Null stands for a stream that does not exist. */
export function streamFault(
  name: string,
  expected: ExpectedStream | null,
  found: Stream | null,
  appends: readonly Append[],
): Fault | null {
  if (expected === null) return found === null ? null : new Fault('a stream exists that should not', name)
  if (found === null) return new Fault('a stream is missing', name)
  const [wanted, actual] = [expected, found].map(each => ({
    ...each.settings,
    partitions: each.partitions.length,
  }))
  if (!isDeepStrictEqual(actual, wanted))
    return new Fault(
      'a stream has the wrong settings',
      `${name} has ${JSON.stringify(actual)}, expected ${JSON.stringify(wanted)}`,
    )
  for (const [index, partition] of found.partitions.entries()) {
    const own = appends.filter(each => each.partition === index && each.outcome !== 'rejected')
    const required = expected.isReplacement ? [] : own.filter(each => each.outcome === 'acknowledged')
    const possible = [...expected.mayHave().filter(each => each.partition === index), ...own]
    const fault = partitionFault(aged(expected), expected.partitions[index]!, partition, required, possible)
    if (fault !== null) return new Fault(fault[0], `${name}/${index}: ${fault[1]}`)
  }
  return null
}

function partitionFault(
  { compactedUntilMs, expiredUntilMs }: ExpectedStream,
  before: Partition,
  found: Partition,
  required: readonly Append[],
  possible: readonly Append[],
): readonly [rule: string, details: string] | null {
  const unseen = new Map(possible.map(each => [each.value, each]))
  const known = new Map(before.records.map(each => [each.offset, each]))
  const superseding = new Map<string, number>()
  for (const record of found.records) {
    const { offset, key, value, header, timestampMs } = record
    const append = unseen.get(value)
    const isRight =
      offset < before.end
        ? isDeepStrictEqual(record, known.get(offset))
        : append?.key === key && append.header === header && (append.offset ?? offset) === offset
    if (!isRight)
      return [
        'a record is wrong or duplicated',
        `found ${JSON.stringify(record)}, expected ${JSON.stringify(known.get(offset) ?? append ?? null)}`,
      ]
    unseen.delete(value)
    if (timestampMs <= compactedUntilMs) superseding.set(key, offset)
  }

  const values = new Set(found.records.map(each => each.value))
  const certain = [
    ...before.records,
    ...required.map(each => ({ ...each, offset: each.offset!, timestampMs: each.sentMs - clocksApartMs })),
  ]
  const lost = certain.filter(({ offset, key, value, timestampMs }) => {
    const hasExpired = offset < found.start && timestampMs <= expiredUntilMs
    return !values.has(value) && !hasExpired && offset >= (superseding.get(key) ?? 0)
  })
  if (lost.length > 0)
    return [
      'records are lost',
      `${lost.length} of ${certain.length}, first ${lost[0]!.value} at offset ${lost[0]!.offset}`,
    ]

  const last = found.records.at(-1)
  const newCount = found.records.filter(each => each.offset >= before.end).length
  const isRangeRight =
    (expiredUntilMs > 0 ? found.start >= before.start : found.start === before.start) &&
    found.end === Math.max(before.end, found.start, last === undefined ? 0 : last.offset + 1) &&
    found.end <= before.end + possible.length &&
    (compactedUntilMs > 0 || newCount === found.end - Math.max(before.end, found.start))
  if (isRangeRight) return null
  return [
    'a partition has the wrong offsets',
    `${found.start} to ${found.end}, expected ${before.start} to ${before.end} and ${newCount} more records`,
  ]
}
