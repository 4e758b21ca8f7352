/**
 * The log of a machine's processes, on a separate disk that may be full or hang. A reader must find every line, or the
 * number of missing lines in their place.
 */
import type { Clock } from '../../src/base/lib/clock.ts'
import { type LogSink, LogWriter } from '../../src/base/lib/log-writer.ts'
import type { Logger } from '../../src/base/lib/logger.ts'

/** Small enough that a few lines overflow it. */
const queueBytes = 60
/** The bytes accepted per write, so that lines are split anywhere. */
const writeBytesMax = 37

export class MachineLog {
  /** The lines that the running process has logged, and the number that its log accounts for. */
  private logged = 0
  private reported = 0
  private text = ''
  private incarnations = 0
  private fault: 'full' | 'hung' | null = null
  private held: (() => void)[] = []
  private readonly violated: (description: string) => void
  private readonly onGap: () => void

  constructor(violated: (description: string) => void, onGap: () => void) {
    this.violated = violated
    this.onGap = onGap
  }

  get hadErrors(): boolean {
    return this.fault !== null
  }

  fail(how: 'full' | 'hung'): void {
    this.fault = how
  }

  repair(): void {
    this.fault = null
    for (const respond of this.held.splice(0)) respond()
  }

  /** Creates the logger of a new process. Each line also goes to `logger`. */
  start(clock: Clock, logger: Logger): Logger {
    this.logged = 0
    this.reported = 0
    this.text = ''
    this.held = []
    const incarnation = ++this.incarnations
    const writer = new LogWriter(this.sink(), clock, lines => `missing ${lines}\n`, queueBytes)
    const noting =
      (log: Logger['info']): Logger['info'] =>
      (message, fields) => {
        log(message, fields)
        // A process's promises still settle during the event in which it dies, but nothing they log is written.
        if (incarnation !== this.incarnations) return
        writer.write(`${++this.logged} ${message.slice(0, 40)}\n`)
      }
    const noted = (of: Logger): Logger => ({
      debug: (message, fields) => of.debug(message, fields),
      info: noting(of.info),
      warn: noting(of.warn),
      error: noting(of.error),
      child: fields => noted(of.child(fields)),
    })
    return noted(logger)
  }

  /** Called some time after all faults have healed. */
  check(): void {
    if (this.reported !== this.logged)
      this.violated(`its log tells of ${this.reported} lines, ${this.logged} were logged`)
  }

  private sink(): LogSink {
    const take = (bytes: Uint8Array) => {
      const taken = bytes.subarray(0, writeBytesMax)
      this.read(Buffer.from(taken).toString('latin1'))
      return taken.byteLength
    }
    return {
      write: (bytes, done) => {
        if (this.fault === 'full') done(Object.assign(new Error('ENOSPC'), { code: 'ENOSPC' }), 0)
        else if (this.fault === 'hung') this.held.push(() => done(null, take(bytes)))
        else done(null, take(bytes))
      },
      writeNow: bytes => {
        if (this.fault === 'hung') this.violated('it waits for its log, which hangs')
        return take(bytes)
      },
    }
  }

  private read(text: string): void {
    const lines = (this.text + text).split('\n')
    this.text = lines.pop()!
    for (const line of lines) {
      const missing = /^missing (\d+)$/.exec(line)?.[1]
      if (missing !== undefined) {
        this.reported += Number(missing)
        this.onGap()
      } else if (Number.parseInt(line, 10) !== ++this.reported)
        this.violated(`line ${this.reported} of its log is "${line}"`)
    }
  }
}
