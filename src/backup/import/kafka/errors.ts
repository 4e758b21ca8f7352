/** Converts the error codes in a broker's responses to the errors that the import reports. */
import { type ErrorCode, RemoteError } from '../../../base/errors.ts'
import { errorCodes } from '../../../wire/kafka/errors.ts'

/** The temporary errors that Kafka sends and Roundhouse does not. */
const otherTemporary = {
  BROKER_NOT_AVAILABLE: 8,
  REPLICA_NOT_AVAILABLE: 9,
  NETWORK_EXCEPTION: 13,
  COORDINATOR_NOT_AVAILABLE: 15,
  OFFSET_NOT_AVAILABLE: 78,
  INCONSISTENT_TOPIC_ID: 103,
} as const

const names = new Map<number, string>(
  Object.entries({ ...errorCodes, ...otherTemporary }).map(([name, code]) => [code, name]),
)

const temporary: readonly number[] = [
  ...Object.values(otherTemporary),
  // The next wave reads the metadata again, and then knows whether the topic is gone.
  errorCodes.UNKNOWN_TOPIC_OR_PARTITION,
  errorCodes.LEADER_NOT_AVAILABLE,
  errorCodes.NOT_LEADER_OR_FOLLOWER,
  errorCodes.REQUEST_TIMED_OUT,
  errorCodes.COORDINATOR_LOAD_IN_PROGRESS,
  errorCodes.NOT_COORDINATOR,
  errorCodes.KAFKA_STORAGE_ERROR,
]

function codeOf(errorCode: number): ErrorCode {
  if (temporary.includes(errorCode)) return 'NOT_READY'
  if (errorCode === errorCodes.OFFSET_OUT_OF_RANGE) return 'OFFSET_OUT_OF_RANGE'
  return names.get(errorCode)?.endsWith('_AUTHORIZATION_FAILED') ? 'DENIED' : 'MIRROR'
}

/** `action` completes "cannot …". */
export const errorOf = (errorCode: number, action: string) =>
  new RemoteError(
    codeOf(errorCode),
    `cannot ${action} at the source: ${names.get(errorCode) ?? `Kafka error ${errorCode}`}`,
  )

/** Throws unless the part of a response is present and has no error. */
export function checked<Part extends { readonly errorCode: number }>(
  part: Part | undefined,
  action: string,
): Part {
  if (part?.errorCode !== 0) throw errorOf(part?.errorCode ?? errorCodes.UNKNOWN_TOPIC_OR_PARTITION, action)
  return part
}
