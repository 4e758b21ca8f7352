/**
 * A file descriptor as a log's sink. What somebody reads (a pipe, a socket, a terminal) is written at once by the calling
 * thread, without waiting: the kernel takes what fits, or says EAGAIN. A file has no such answer, so it is written by one
 * of libuv's threads.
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

/** `descriptorFor` is asked before each write of so many bytes, and may throw. */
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
 * The same pipe or terminal, opened once more, so that not to wait is true of this descriptor only: Node.js has writes to its own
 * terminal wait, and a stopped one (Ctrl-S) would stop the node.
 */
function withoutWaiting(descriptor: number): number {
  try {
    const { O_WRONLY, O_NONBLOCK, O_NOCTTY } = constants
    return openSync(`/proc/self/fd/${descriptor}`, O_WRONLY | O_NONBLOCK | O_NOCTTY)
  } catch {
    // A socket can't be opened, nor another user's pipe. Node.js makes its standard streams non-blocking when they are first used.
    if (descriptor === 1) void process.stdout
    if (descriptor === 2) void process.stderr
    return descriptor
  }
}
