/**
 * The log of a machine's processes, on a disk of its own that may be full or hang. Whoever reads it must find each line, or in
 * its place how many are missing.
 */
import type { Clock } from '../../src/lib/clock.ts'
import { type LogSink, LogWriter } from '../../src/lib/log-writer.ts'
import type { Logger } from '../../src/lib/logger.ts'

/** So small that a few lines do not fit. */
const queueBytes = 60
/** Taken at a time: lines are cut anywhere. */
const writeBytesMax = 37

export class MachineLog {
  /** Of the process that runs: lines logged, and as many as its log tells of. */
  private logged = 0
  private told = 0
  private text = ''
  private lives = 0
  private trouble: 'full' | 'hung' | null = null
  private held: (() => void)[] = []
  private readonly violated: (what: string) => void
  private readonly onGap: () => void

  constructor(violated: (what: string) => void, onGap: () => void) {
    this.violated = violated
    this.onGap = onGap
  }

  get hadErrors(): boolean {
    return this.trouble !== null
  }

  fail(how: 'full' | 'hung'): void {
    this.trouble = how
  }

  mend(): void {
    this.trouble = null
    for (const answer of this.held.splice(0)) answer()
  }

  /** For a new process. Each line goes to `logger` as well. */
  begin(clock: Clock, logger: Logger): Logger {
    this.logged = 0
    this.told = 0
    this.text = ''
    this.held = []
    const life = ++this.lives
    const writer = new LogWriter(this.sink(), clock, lines => `missing ${lines}\n`, queueBytes)
    const noting =
      (log: Logger['info']): Logger['info'] =>
      (message, fields) => {
        log(message, fields)
        // In the event in which a process dies its promises still settle: nothing of that is written any more.
        if (life !== this.lives) return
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

  /** Some time after all trouble is over. */
  check(): void {
    if (this.told !== this.logged)
      this.violated(`its log tells of ${this.told} lines, ${this.logged} were logged`)
  }

  private sink(): LogSink {
    const take = (bytes: Uint8Array) => {
      const taken = bytes.subarray(0, writeBytesMax)
      this.read(Buffer.from(taken).toString('latin1'))
      return taken.byteLength
    }
    return {
      write: (bytes, done) => {
        if (this.trouble === 'full') done(Object.assign(new Error('ENOSPC'), { code: 'ENOSPC' }), 0)
        else if (this.trouble === 'hung') this.held.push(() => done(null, take(bytes)))
        else done(null, take(bytes))
      },
      writeNow: bytes => {
        if (this.trouble === 'hung') this.violated('it waits for its log, which hangs')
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
        this.told += Number(missing)
        this.onGap()
      } else if (Number.parseInt(line, 10) !== ++this.told)
        this.violated(`line ${this.told} of its log is "${line}"`)
    }
  }
}
