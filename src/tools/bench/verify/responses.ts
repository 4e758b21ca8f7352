/** Converts responses to the form that the history and the ledger store. */
import type { CommandResponse } from '../../../base/gen/clusterpb/cluster.ts'
import type { Value } from '../linearizability/operation.ts'
import type { RecordedCall, Recorder } from '../linearizability/recorder.ts'
import type { Caller, CallOutcome, Deadline } from './calls.ts'
import type { Outcome, SeriesKind } from './ledger.ts'

/** Size of the large values, which are meant to trigger snapshots. */
export const largeBytes = 24 * 1024

/** Reads a key and records the read in the history. `value` is undefined if the read failed. */
export async function recordedRead(
  recorder: Recorder,
  process: string,
  key: string,
  kind: SeriesKind,
  caller: Caller,
  deadline: Deadline,
): Promise<{ result: CallOutcome; value: Value | undefined }> {
  const call = recorder.invoke(process, 'get', key)
  const result =
    kind === 'list'
      ? await caller.read('LRANGE', key, ['0', '-1'], deadline)
      : await caller.read('GET', key, [], deadline)
  if (result.kind !== 'reply') {
    call.fail(result.code)
    return { result, value: undefined }
  }
  const text = kind === 'list' ? listTextOf(result.response) : textOf(result.response)
  const value = shortOf(text)
  call.ok(value)
  return { result, value }
}

/** Shortens a padded value to its prefix and a marker that shows whether the padding is intact. */
export function digestOf(value: string): string {
  if (!value.includes('.'.repeat(8))) return value
  const name = value.replace(/\.+$/, '')
  const rest = value === name.padEnd(largeBytes, '.') ? '…' : ` and ${value.length - name.length} bytes`
  return `${name}${rest}`
}

/** Like `digestOf`, but passes null through. */
export const shortOf = (text: string | null): string | null => (text === null ? null : digestOf(text))

/** Returns null if the key does not exist. */
export function textOf({ response }: CommandResponse): string | null {
  if (response === undefined) return null
  return response.$case === 'value' ? response.value.toString() : `a ${response.$case}`
}

/** Returns the elements, each followed by a comma, or null if the list does not exist. */
export function listTextOf({ response }: CommandResponse): string | null {
  if (response?.$case !== 'list') return response === undefined ? null : `a ${response.$case}`
  const elements = response.value.list.map(({ value }) => `${(value ?? Buffer.alloc(0)).toString()},`)
  return elements.length === 0 ? null : elements.join('')
}

export function outcomeOf(result: CallOutcome): Outcome {
  return result.kind === 'reply' ? 'ok' : result.kind
}

/** Records a failed or unknown write. `call` is null for a write that is not part of the history. */
export function noteFailure(
  call: RecordedCall | null,
  { kind, code }: Exclude<CallOutcome, { kind: 'reply' }>,
): void {
  call?.[kind === 'unknown' ? 'unknown' : 'fail'](code)
}
