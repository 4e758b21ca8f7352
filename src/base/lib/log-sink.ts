/**
 * Log sinks for file descriptors. A pipe, socket or terminal is written directly in non-blocking mode: the kernel
 * accepts what fits or returns EAGAIN. Regular files have no non-blocking mode, so they are written on a libuv thread.
 */
import { constants, fstatSync, openSync, write, writeSync } from 'node:fs'
import { isatty } from 'node:tty'
import type { LogSink } from './log-writer.ts'

export function sinkOf(descriptor: number): LogSink {
  const stats = fstatSync(descriptor)
  const isRead = stats.isFIFO() || stats.isSocket() || isatty(descriptor)
  return isRead ? readerSink(withoutWaiting(descriptor)) : fileSink(() => descriptor)
}

function readerSink(descriptor: number): LogSink {
  const writeNow = (bytes: Uint8Array) => writeSync(descriptor, bytes)
  return {
    write(bytes, done) {
      let count: number
      try {
        count = writeNow(bytes)
      } catch (error) {
        done(error as Error, 0)
        return
      }
      done(null, count)
    },
    writeNow,
  }
}

/** `descriptorFor` is called before each write with the number of bytes, and may throw. */
export function fileSink(descriptorFor: (bytes: number) => number): LogSink {
  return {
    write(bytes, done) {
      let descriptor: number
      try {
        descriptor = descriptorFor(bytes.length)
      } catch (error) {
        done(error as Error, 0)
        return
      }
      write(descriptor, bytes, (error, count) => done(error, count))
    },
    writeNow: bytes => writeSync(descriptorFor(bytes.length), bytes),
  }
}

/**
 * Reopens a pipe or terminal so that O_NONBLOCK applies only to the new descriptor. Node.js makes writes to its own
 * terminal blocking, so a paused terminal (Ctrl-S) would otherwise stall the node.
 */
function withoutWaiting(descriptor: number): number {
  try {
    const { O_WRONLY, O_NONBLOCK, O_NOCTTY } = constants
    return openSync(`/proc/self/fd/${descriptor}`, O_WRONLY | O_NONBLOCK | O_NOCTTY)
  } catch {
    // A socket or another user's pipe cannot be reopened. Node.js makes its standard streams non-blocking on first use.
    if (descriptor === 1) void process.stdout
    if (descriptor === 2) void process.stderr
    return descriptor
  }
}
