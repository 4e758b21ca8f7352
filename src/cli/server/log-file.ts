/**
 * Where a child's output goes: a file that ends at a size, with one predecessor kept beside it, so that a forgotten
 * cluster fills no disk. It is written like any log (log-writer.ts): a disk that is full costs lines.
 */
import { closeSync, fstatSync, openSync, renameSync } from 'node:fs'
import { systemClock } from '../../lib/clock.ts'
import { fileSink } from '../../lib/log-sink.ts'
import { LogWriter } from '../../lib/log-writer.ts'

/** A node's log and its predecessor together take at most twice this. */
export const logFileBytesMax = 16 * 2 ** 20
/** A line longer than this is handed on in pieces. */
const lineBytesMax = 64 * 1024

export class LogFile {
  private readonly path: string
  private readonly bytesMax: number
  private readonly writer: LogWriter
  /** null: not opened yet, or it could not be. */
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

  /** Resolves when all of it is written, or can't be. */
  async close(): Promise<void> {
    await this.writer.flush()
    // Under a write that hangs the descriptor stays: its number could be given to another file.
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

/** Cuts chunks into lines. */
export class Lines {
  private rest = ''
  private readonly decoder = new TextDecoder()
  private readonly onLine: (line: string) => void

  constructor(onLine: (line: string) => void) {
    this.onLine = onLine
  }

  push(chunk: Uint8Array): void {
    const parts = (this.rest + this.decoder.decode(chunk, { stream: true })).split('\n')
    this.rest = parts.pop()!
    for (const line of parts) this.onLine(line)
    if (this.rest.length > lineBytesMax) this.end()
  }

  end(): void {
    if (this.rest !== '') this.onLine(this.rest)
    this.rest = ''
  }
}
