/** What nodes answer, as the history and the ledger keep it. */
import type { CommandResponse } from '../../gen/clusterpb/cluster.ts'
import type { Value } from '../linearizability/operation.ts'
import type { RecordedCall, Recorder } from '../linearizability/recorder.ts'
import type { Answer, Caller, Deadline } from './calls.ts'
import type { Outcome, SeriesKind } from './ledger.ts'

/** Of the values that are worth a snapshot. */
export const largeBytes = 24 * 1024

/** Reads a key of a kind into the history. `value` undefined: there is no answer. */
export async function recordedRead(
  recorder: Recorder,
  process: string,
  key: string,
  kind: SeriesKind,
  caller: Caller,
  deadline: Deadline,
): Promise<{ answer: Answer; value: Value | undefined }> {
  const call = recorder.invoke(process, 'get', key)
  const answer =
    kind === 'list'
      ? await caller.read('LRANGE', key, ['0', '-1'], deadline)
      : await caller.read('GET', key, [], deadline)
  if (answer.kind !== 'reply') {
    call.fail(answer.code)
    return { answer, value: undefined }
  }
  const text = kind === 'list' ? listTextOf(answer.response) : textOf(answer.response)
  const value = shortOf(text)
  call.ok(value)
  return { answer, value }
}

/** Of a long value, history and ledger keep the beginning, and whether the rest is as it was written. */
export function digestOf(value: string): string {
  if (!value.includes('.'.repeat(8))) return value
  const name = value.replace(/\.+$/, '')
  const rest = value === name.padEnd(largeBytes, '.') ? '…' : ` and ${value.length - name.length} bytes`
  return `${name}${rest}`
}

/** What is found, in short. */
export const shortOf = (text: string | null): string | null => (text === null ? null : digestOf(text))

/** null: there is no such key. */
export function textOf({ response }: CommandResponse): string | null {
  if (response === undefined) return null
  return response.$case === 'value' ? response.value.toString() : `a ${response.$case}`
}

/** The elements with a comma behind each; null: there is no such list. */
export function listTextOf({ response }: CommandResponse): string | null {
  if (response?.$case !== 'list') return response === undefined ? null : `a ${response.$case}`
  const elements = response.value.list.map(({ value }) => `${(value ?? Buffer.alloc(0)).toString()},`)
  return elements.length === 0 ? null : elements.join('')
}

export function outcomeOf(answer: Answer): Outcome {
  return answer.kind === 'reply' ? 'ok' : answer.kind
}

/** Of a write: into the history. null: it is not in there. */
export function noteFailure(
  call: RecordedCall | null,
  { kind, code }: Exclude<Answer, { kind: 'reply' }>,
): void {
  call?.[kind === 'unknown' ? 'unknown' : 'fail'](code)
}
