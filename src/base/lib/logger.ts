/**
 * The logging port. Each line is one event that matters to an operator. Variable data goes in fields, not in the
 * message, so that messages are searchable. Only this file uses pino.
 */
import { type Logger as Pino, pino, stdSerializers } from 'pino'
import { prettyFactory } from 'pino-pretty'
import { systemClock } from './clock.ts'
import { sinkOf } from './log-sink.ts'
import { gapAsJson, LogWriter } from './log-writer.ts'
import { sourceStack } from './source-stack.ts'

export type LogLevel = 'debug' | 'info' | 'warn' | 'error' | 'silent'

/** The data of an event. Put an Error under `error` to log its code, message and stack. */
export type LogFields = Readonly<Record<string, unknown>>

export interface Logger {
  debug(message: string, fields?: LogFields): void
  info(message: string, fields?: LogFields): void
  warn(message: string, fields?: LogFields): void
  error(message: string, fields?: LogFields): void
  /** Returns a logger that adds `fields` to every line. */
  child(fields: LogFields): Logger
}

/** The top-level logger, which must be flushed before the process exits. */
export interface RootLogger extends Logger {
  /** Resolves when all lines have been written in order, or after a second if the log is stuck. */
  flush(): Promise<void>
  /** A synchronous `flush` for use at exit. */
  flushNow(): void
}

export interface LoggerOptions {
  readonly level: LogLevel
  /** Selects human-readable output instead of one JSON object per line. */
  readonly pretty: boolean
  /** Colors the `pretty` output. Off by default. */
  readonly colors?: boolean
  /** The file descriptor to write to. Defaults to standard error. */
  readonly descriptor?: number
}

/** Logging never blocks on the disk or pipe. It drops lines instead, as log-writer.ts describes. */
export function createLogger({
  level,
  pretty: isPretty,
  colors = false,
  descriptor = 2,
}: LoggerOptions): RootLogger {
  const format = isPretty
    ? prettyFactory({
        colorize: colors,
        translateTime: 'SYS:HH:MM:ss.l',
        singleLine: true,
        errorLikeObjectKeys: ['error'],
      })
    : (line: string) => line
  const writer = new LogWriter(sinkOf(descriptor), systemClock, (...gap) => format(gapAsJson(...gap)))
  return {
    ...loggerTo(level, line => writer.write(format(line))),
    flush: () => writer.flush(),
    flushNow: () => writer.flushNow(),
  }
}

/** Passes each event to `write` as a line of JSON. */
export function loggerTo(level: LogLevel, write: (line: string) => void): Logger {
  const options = {
    level,
    base: null,
    timestamp: () => `,"time":"${new Date().toISOString()}"`,
    formatters: { level: (label: string) => ({ level: label }) },
    serializers: { error: stdSerializers.err },
  }
  // A stack trace may be in any field, such as that of another thread. The names of source files need no escaping in JSON.
  return adapt(pino(options, { write: line => write(sourceStack(line)) }))
}

function adapt(target: Pino): Logger {
  return {
    debug: (message, fields) => target.debug(fields ?? {}, message),
    info: (message, fields) => target.info(fields ?? {}, message),
    warn: (message, fields) => target.warn(fields ?? {}, message),
    error: (message, fields) => target.error(fields ?? {}, message),
    child: fields => adapt(target.child(fields)),
  }
}

const nothing = () => {}
/** For tests and simulations. */
export const silentLogger: RootLogger = {
  debug: nothing,
  info: nothing,
  warn: nothing,
  error: nothing,
  child: () => silentLogger,
  flush: () => Promise.resolve(),
  flushNow: nothing,
}
