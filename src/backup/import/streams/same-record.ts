import type { Header, Record } from '../../../base/gen/log/v1/log.ts'

/** Whether `ours` is a copy of `theirs`. A record from Kafka has no checksum, so its fields are compared. */
export function isSameRecord(theirs: Record, ours: Record): boolean {
  if (theirs.crc !== undefined) return theirs.crc === ours.crc
  return (
    isSameValue(theirs, ours) &&
    (theirs.key === undefined ? ours.key === undefined : ours.key?.equals(theirs.key) === true) &&
    theirs.producerTimestampMs === ours.producerTimestampMs &&
    theirs.headers.length === ours.headers.length &&
    theirs.headers.every(
      (header, i) => header.name === ours.headers[i]!.name && isSameValue(header, ours.headers[i]!),
    )
  )
}

type Value = Pick<Header, 'value' | 'isNull'>

const isSameValue = (one: Value, other: Value) =>
  one.value.equals(other.value) && (one.isNull === true) === (other.isNull === true)
