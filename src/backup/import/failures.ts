/** Keeps the failure of one stream, group or geo namespace from ending the copy of the others, and collects what is left out. */
import { type ErrorCode, hasCode, RemoteError } from '../../base/errors.ts'

/** The errors that concern one item. Any other concerns a whole cluster, or is temporary. */
const itemCodes: readonly ErrorCode[] = [
  'MIRROR',
  'DENIED',
  'TOO_LARGE',
  'REPLY_TOO_LARGE',
  'INVALID_ARGUMENT',
  'LEVEL_TOO_LOW',
  'CORRUPT',
  'DAMAGED_KEY',
  'NO_SUCH_STREAM',
  'STREAM_IN_USE',
  'STREAMS_FULL',
  'GROUP_FULL',
  'GROUPS_FULL',
]
/** A denied call is an event of the cluster, so a failed item is not tried in every wave. */
const retryMs = 10_000

export class Failures {
  /** By item, such as "stream orders". */
  readonly current = new Map<string, { readonly error: Error; readonly atMs: number }>()
  /** What is not copied although the copy is complete. Each completes "not imported: ". */
  readonly notes = new Set<string>()
  private readonly logged = new Map<string, string>()
  private readonly log: (line: string) => void

  constructor(log: (line: string) => void) {
    this.log = log
  }

  /** Starts a wave. It forgets the failures that are due for another attempt, so the wave must then attempt every item. */
  expire(ageMs = retryMs): void {
    for (const [item, { atMs }] of this.current)
      if (performance.now() - atMs >= ageMs) this.current.delete(item)
  }

  /** Returns undefined if the item fails, or has failed. */
  async attempt<Result>(item: string, work: () => Promise<Result>): Promise<Result | undefined> {
    if (this.current.has(item)) return undefined
    try {
      return await work()
    } catch (error) {
      if (!hasCode(error, ...itemCodes)) throw error
      return void this.add(item, error)
    }
  }

  add(item: string, cause: string | (Error & { readonly code: string })): void {
    if (this.current.has(item)) return
    const error = typeof cause === 'string' ? new RemoteError('MIRROR', cause) : cause
    this.current.set(item, { error, atMs: performance.now() })
    if (this.logged.get(item) !== error.code) this.log(`cannot copy ${item}: ${error.message}`)
    this.logged.set(item, error.code)
  }

  note(text: string): void {
    if (this.notes.size < this.notes.add(text).size) this.log(`will not copy ${text}`)
  }

  /** See `ChangeSource.remarks`. */
  get remarks() {
    const failures = Array.from(this.current, ([item, { error }]) => `${item}: ${error.message}`)
    return { notes: [...this.notes], failures }
  }
}
