/**
 * A resumable export to a file. Until the export is complete, its lines are in FILE.part, and FILE.part.json records where
 * the last complete shard ends. Running the same command again truncates the file there and continues with the next shard.
 */
import { existsSync } from 'node:fs'
import { type FileHandle, mkdir, open, readFile, rename, rm, stat, writeFile } from 'node:fs/promises'
import { invalid } from '../../../base/errors.ts'

interface Note {
  /** Identifies the backup and the selected data. */
  readonly subject: string
  /** The next shard to export, and the length of the lines before it. */
  readonly shard: number
  readonly bytes: number
}

/** Creates something beside a file that must not exist yet. Throws INVALID_ARGUMENT. */
async function createBeside<Created>(path: string, create: () => Promise<Created>): Promise<Created> {
  const reject = (reason: string) => invalid(`file ${path} (${reason})`, 'the path of a new file')
  if (existsSync(path)) throw reject('it exists')
  return await create().catch((error: Error) => Promise.reject(reject(error.message)))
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
    const note = await ExportFile.progressOf(path, subject)
    const file = await createBeside(path, () => open(`${path}.part`, 'a', 0o600))
    if (note === null) await rm(`${path}.part.json`, { force: true })
    const started = note ?? { subject, bytes: 0, shard: 0 }
    await file.truncate(started.bytes)
    return new ExportFile(path, file, started)
  }

  /** Returns null unless an export with this subject was interrupted. */
  static async progressOf(path: string, subject: string): Promise<Note | null> {
    try {
      const note = JSON.parse(await readFile(`${path}.part.json`, 'utf8')) as Note
      return note.subject === subject && note.bytes <= (await stat(`${path}.part`)).size ? note : null
    } catch {
      return null
    }
  }

  /** Returns the directory for the backup from which a cluster is exported, and creates it. Throws INVALID_ARGUMENT. */
  static async backupDirectory(path: string): Promise<string> {
    const directory = `${path}.part.backup`
    await createBeside(path, async () => existsSync(directory) || mkdir(directory, 0o700))
    return directory
  }

  write(text: string): Promise<void> {
    return this.file.appendFile(text)
  }

  /** The lines are synced before the note that refers to them. A torn note is unreadable, and the export then starts over. */
  async reached(shard: number): Promise<void> {
    await this.file.datasync()
    const note: Note = { ...this.started, shard, bytes: (await this.file.stat()).size }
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
