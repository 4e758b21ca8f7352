/**
 * The file that stores a history. Each line reaches the OS before its call is sent, so a killed client leaves a history
 * that is valid up to that point.
 */
import { closeSync, openSync, writeSync } from 'node:fs'

export class HistoryFile {
  readonly path: string
  private readonly file: number
  private isClosed = false

  /** Creates or truncates the file. Throws if it cannot be opened. */
  constructor(path: string) {
    this.path = path
    this.file = openSync(path, 'w')
  }

  write(line: string): void {
    const bytes = Buffer.from(line)
    for (let from = 0; from < bytes.length; ) from += writeSync(this.file, bytes, from)
  }

  close(): void {
    if (!this.isClosed) closeSync(this.file)
    this.isClosed = true
  }
}
