/**
 * Records client operations as they happen. Each call is written before it is sent, so killing the recorder never loses
 * a call that had an effect.
 *
 *   const recorder = new Recorder({ model: 'kv', about: 'seed 7', now: () => clock.now(), write: line => file.write(line) })
 *   const call = recorder.invoke('c3', 'set', 'k1', ['v'])
 *   … call.ok() or call.fail('NOT_LEADER') or call.unknown('no response')
 */
import type { HistoryEvent } from './event.ts'
import { eventLine, headerLine } from './json-lines.ts'
import type { Value } from './operation.ts'

export interface RecorderOptions {
  /** The model that the functions and values belong to. */
  readonly model: string | null
  readonly about: string | null
  /** Monotonic milliseconds since an arbitrary start. */
  readonly now: () => number
  /** Receives complete lines in order, including their line breaks. */
  readonly write: (line: string) => void
}

/** An open call. Exactly one of these methods must be called to complete it. */
export interface RecordedCall {
  /** The call succeeded. Omit `value` if the result carries no other information. */
  ok(value?: Value): void
  /** The call definitely had no effect. */
  fail(error: string): void
  /** The call may have taken effect, or may do so later. */
  unknown(error: string): void
}

export class Recorder {
  private readonly options: RecorderOptions

  constructor(options: RecorderOptions) {
    this.options = options
    options.write(headerLine(options))
  }

  /** A process has one open call at a time. It may call again after any kind of completion. */
  invoke(process: string, f: string, key: string, args: readonly Value[] = []): RecordedCall {
    const { now, write } = this.options
    const put = (event: HistoryEvent, error?: string) => write(eventLine(event, error))
    put({ type: 'invoke', process, f, key, args, timeMs: now() })
    return {
      ok: value => put({ type: 'ok', process, value, timeMs: now() }),
      fail: error => put({ type: 'fail', process, timeMs: now() }, error),
      unknown: error => put({ type: 'info', process, timeMs: now() }, error),
    }
  }
}
