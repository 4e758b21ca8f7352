/**
 * An export into a file, which can be interrupted. Until it is whole the lines are in FILE.part, and FILE.part.json says how far
 * they are those of whole shards: the same command cuts off what is behind that, and goes on with the next shard.
 */
import { existsSync } from 'node:fs'
import { type FileHandle, open, readFile, rename, rm, writeFile } from 'node:fs/promises'
import { RoundhouseError } from '../../errors.ts'

export interface ExportProgress {
  /** The next one. */
  readonly shard: number
  /** Whose line was written. */
  readonly streams: readonly string[]
}

interface Note extends ExportProgress {
  /** Which cluster, and what of it. */
  readonly subject: string
  readonly bytes: number
}

export class ExportFile {
  private readonly path: string
  private readonly file: FileHandle
  readonly begun: Note

  private constructor(path: string, file: FileHandle, begun: Note) {
    this.path = path
    this.file = file
    this.begun = begun
  }

  /** What an export of another subject has left is dropped. Throws INVALID_ARGUMENT where the file exists, or can't be made. */
  static async open(path: string, subject: string): Promise<ExportFile> {
    const refuse = (why: string) =>
      new RoundhouseError('INVALID_ARGUMENT', { what: `file ${path} (${why})`, accepted: 'a new one' })
    if (existsSync(path)) throw refuse('it exists')
    const file = await open(`${path}.part`, 'a', 0o600).catch((error: Error) => {
      throw refuse(error.message)
    })
    const note = await readFile(`${path}.part.json`, 'utf8')
      .then(text => JSON.parse(text) as Note | null)
      .catch(() => null)
    const isResumed = note?.subject === subject && note.bytes <= (await file.stat()).size
    if (!isResumed) await rm(`${path}.part.json`, { force: true })
    const begun = isResumed ? note : { subject, bytes: 0, shard: 0, streams: [] }
    await file.truncate(begun.bytes)
    return new ExportFile(path, file, begun)
  }

  write(text: string): Promise<void> {
    return this.file.appendFile(text)
  }

  /** The lines are durable before the note that counts on them. One that is torn can't be read, and all begins anew. */
  async reached(progress: ExportProgress): Promise<void> {
    await this.file.datasync()
    const note: Note = { ...this.begun, ...progress, bytes: (await this.file.stat()).size }
    await writeFile(`${this.path}.part.json`, JSON.stringify(note), { mode: 0o600 })
  }

  async finish(): Promise<void> {
    await rename(`${this.path}.part`, this.path)
    await rm(`${this.path}.part.json`, { force: true })
  }

  close(): Promise<void> {
    return this.file.close()
  }
}
