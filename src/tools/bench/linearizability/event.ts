/**
 * A recorded history is a list of events in the order in which one observer saw them. `HistoryBuilder` pairs each
 * completion with its process's open call to produce operations.
 */
import { type Model, validationError } from './model.ts'
import type { Operation, Value } from './operation.ts'

/**
 * `ok` means that the call succeeded. `fail` means that it definitely had no effect, so it is dropped. `info` means
 * that its outcome is permanently unknown. A call without a completion counts as `info`.
 */
export type HistoryEvent =
  | {
      readonly type: 'invoke'
      readonly process: string
      readonly f: string
      readonly key: string
      readonly args: readonly Value[]
      readonly timeMs: number | null
    }
  | {
      readonly type: 'ok'
      readonly process: string
      readonly value: Value | undefined
      readonly timeMs: number | null
    }
  | { readonly type: 'fail' | 'info'; readonly process: string; readonly timeMs: number | null }

/** The history is invalid. */
export class HistoryError extends Error {
  override readonly name = 'HistoryError'
}

/** Longer histories are rejected, because each operation takes about 300 bytes. */
export const operationsMax = 5_000_000

interface Draft extends Operation {
  result: Value | undefined
  returnedAt: number
  returnedMs: number | null
}

export class HistoryBuilder {
  private readonly model: Model
  private readonly drafts: (Draft | null)[] = []
  /** For each process, the index of its open call in `drafts`. */
  private readonly open = new Map<string, number>()
  /** Interns the names of processes, functions and keys. */
  private readonly names = new Map<string, string>()
  private lastMs = Number.NEGATIVE_INFINITY

  constructor(model: Model) {
    this.model = model
  }

  /** `at` must increase with each event, like a line number. Throws HistoryError. */
  add(event: HistoryEvent, at: number): void {
    if (event.timeMs !== null) {
      if (event.timeMs < this.lastMs) {
        throw new HistoryError(
          `time decreases from ${this.lastMs} to ${event.timeMs}: events must be in chronological order`,
        )
      }
      this.lastMs = event.timeMs
    }
    const index = this.open.get(event.process)
    if (event.type === 'invoke') {
      if (index !== undefined) {
        throw new HistoryError(
          `process ${event.process} starts a call while its call at ${this.drafts[index]!.calledAt} is open: complete it with ok, fail or info first`,
        )
      }
      this.call(event, at)
      return
    }
    if (index === undefined) {
      throw new HistoryError(
        `${event.type} for process ${event.process}, which has no open call: expected invoke first`,
      )
    }
    this.open.delete(event.process)
    const draft = this.drafts[index]!
    if (event.type === 'fail') this.drafts[index] = null
    if (event.type !== 'ok') return
    const error = validationError(this.model, draft.f, draft.args, event.value)
    if (error !== null) throw new HistoryError(error)
    draft.result = event.value
    draft.returnedAt = at
    draft.returnedMs = event.timeMs
  }

  /** The function and arguments of a process's open call. */
  openCall(process: string): Pick<Operation, 'f' | 'key' | 'args'> | undefined {
    const index = this.open.get(process)
    return index === undefined ? undefined : this.drafts[index]!
  }

  /** Returns the operations that have not failed, in call order. */
  operations(): Operation[] {
    return this.drafts.filter(each => each !== null)
  }

  private call(event: HistoryEvent & { type: 'invoke' }, at: number): void {
    if (this.drafts.length >= operationsMax) {
      throw new HistoryError(
        `more than ${operationsMax} operations: check part of the history, or one key at a time`,
      )
    }
    const { f, key, process, args, timeMs } = event
    const error = validationError(this.model, f, args, undefined)
    if (error !== null) throw new HistoryError(error)
    this.open.set(process, this.drafts.length)
    this.drafts.push({
      process: this.known(process),
      f: this.known(f),
      key: this.known(key),
      args,
      result: undefined,
      calledAt: at,
      returnedAt: Number.POSITIVE_INFINITY,
      calledMs: timeMs,
      returnedMs: null,
    })
  }

  private known(name: string): string {
    const known = this.names.get(name)
    if (known !== undefined) return known
    this.names.set(name, name)
    return name
  }
}
