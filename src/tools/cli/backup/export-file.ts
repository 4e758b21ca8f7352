/**
 * A resumable export to a file. Until the export is complete, its lines are in FILE.part, and FILE.part.json records where
 * the last complete shard ends. Running the same command again truncates the file there and continues with the next shard.
 */
import { existsSync } from 'node:fs'
import { type FileHandle, open, readFile, rename, rm, writeFile } from 'node:fs/promises'
import { invalid } from '../../../base/errors.ts'

export interface ExportProgress {
  /** The next shard to export. */
  readonly shard: number
  /** The streams whose definition line has been written. */
  readonly streams: readonly string[]
}

interface Note extends ExportProgress {
  /** Identifies the cluster and the selected data. */
  readonly subject: string
  readonly bytes: number
}

export class ExportFile {
  private readonly path: string
  private readonly file: FileHandle
  readonly started: Note

  private constructor(path: string, file: FileHandle, started: Note) {
    this.path = path
    this.file = file
    this.started = started
  }

  /**
   * Discards the remains of an export with another subject. Throws INVALID_ARGUMENT if the file exists or cannot be
   * created.
   */
  static async open(path: string, subject: string): Promise<ExportFile> {
    const reject = (reason: string) => invalid(`file ${path} (${reason})`, 'the path of a new file')
    if (existsSync(path)) throw reject('it exists')
    const file = await open(`${path}.part`, 'a', 0o600).catch((error: Error) => {
      throw reject(error.message)
    })
    const note = await readFile(`${path}.part.json`, 'utf8')
      .then(text => JSON.parse(text) as Note | null)
      .catch(() => null)
    const isResumed = note?.subject === subject && note.bytes <= (await file.stat()).size
    if (!isResumed) await rm(`${path}.part.json`, { force: true })
    const started = isResumed ? note : { subject, bytes: 0, shard: 0, streams: [] }
    await file.truncate(started.bytes)
    return new ExportFile(path, file, started)
  }

  write(text: string): Promise<void> {
    return this.file.appendFile(text)
  }

  /** The lines are synced before the note that refers to them. A torn note is unreadable, and the export then starts over. */
  async reached(progress: ExportProgress): Promise<void> {
    await this.file.datasync()
    const note: Note = { ...this.started, ...progress, bytes: (await this.file.stat()).size }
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
