/**
 * The log file of a child process. It is rotated at a size limit and one old file is retained, so a forgotten cluster
 * cannot fill the disk. It is written through log-writer.ts, which drops lines if the disk is full.
 */
import { closeSync, fstatSync, openSync, renameSync } from 'node:fs'
import { systemClock } from '../../../base/lib/clock.ts'
import { fileSink } from '../../../base/lib/log-sink.ts'
import { LogWriter } from '../../../base/lib/log-writer.ts'

/** A node's current and rotated log files together take at most twice this size. */
export const logFileBytesMax = 16 * 2 ** 20

export class LogFile {
  private readonly path: string
  private readonly bytesMax: number
  private readonly writer: LogWriter
  /** Null if the file is not open yet or could not be opened. */
  private descriptor: number | null = null

  constructor(path: string, bytesMax = logFileBytesMax) {
    this.path = path
    this.bytesMax = bytesMax
    this.writer = new LogWriter(
      fileSink(bytes => this.descriptorFor(bytes)),
      systemClock,
    )
  }

  writeLine(line: string): void {
    this.writer.write(`${line}\n`)
  }

  /** Resolves when all lines have been written or dropped. */
  async close(): Promise<void> {
    await this.writer.flush()
    // Keep the descriptor open while a write is stuck, or its number could be reused for another file.
    if (!this.writer.isWriting) this.release()
  }

  private descriptorFor(bytes: number): number {
    this.descriptor ??= openSync(this.path, 'a')
    const { size } = fstatSync(this.descriptor)
    if (size === 0 || size + bytes <= this.bytesMax) return this.descriptor
    renameSync(this.path, `${this.path}.1`)
    this.release()
    this.descriptor = openSync(this.path, 'a')
    return this.descriptor
  }

  private release(): void {
    if (this.descriptor !== null) closeSync(this.descriptor)
    this.descriptor = null
  }
}
