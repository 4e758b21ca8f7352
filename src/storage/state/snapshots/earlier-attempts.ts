import { readdirSync, rmSync, statSync } from 'node:fs'
import { rm } from 'node:fs/promises'
import { join } from 'node:path'
import { parseRecordPartName } from '../../records/record-logs.ts'
import type { RecordSource, SourceFiles } from '../../records/record-reuse.ts'

/** Each attempt leaves at most a few files that the next one has not taken over. */
const attemptsMax = 4

/**
 * The record files that unfinished downloads have left in staging/<replica>/. A sender that restarts and a new leader both offer
 * another snapshot, which has mostly the same records.
 */
export class EarlierAttempts {
  /** By log, the files of each attempt. */
  private readonly logs = new Map<string, RecordSource[][]>()
  private readonly directories: string[]

  /** Deletes everything else of the attempts other than `id`. */
  constructor(parent: string, id: string) {
    const all = readdirSync(parent)
      .filter(name => name !== id)
      .map(name => join(parent, name))
      .sort((a, b) => statSync(b).mtimeMs - statSync(a).mtimeMs)
    this.directories = all.filter((directory, age) => {
      const isUseful = age < attemptsMax && this.add(directory)
      if (!isUseful) rmSync(directory, { recursive: true, force: true })
      return isUseful
    })
  }

  private add(directory: string): boolean {
    const byLog = new Map<string, RecordSource[]>()
    for (const name of readdirSync(directory)) {
      const part = parseRecordPartName(name)
      const path = join(directory, name)
      if (part === null) rmSync(path, { force: true })
      else byLog.set(part.log, [...(byLog.get(part.log) ?? []), { path, baseOffset: part.baseOffset }])
    }
    for (const [log, files] of byLog)
      this.logs.set(log, [...(this.logs.get(log) ?? []), files.sort((a, b) => a.baseOffset - b.baseOffset)])
    return byLog.size > 0
  }

  filesOf(log: string): readonly SourceFiles[] {
    return this.logs.get(log) ?? []
  }

  /** Deletes the files of the log that have no record from `offset` on, so that the disk need not hold them twice. */
  async releaseBefore(log: string, offset: number): Promise<void> {
    const released = (this.logs.get(log) ?? []).flatMap(files => {
      const needed = files.findLastIndex(({ baseOffset }) => baseOffset <= offset)
      return files.splice(0, Number.isFinite(offset) ? needed : files.length)
    })
    for (const { path } of released) await rm(path, { force: true })
  }

  async remove(): Promise<void> {
    this.logs.clear()
    for (const directory of this.directories.splice(0)) await rm(directory, { recursive: true, force: true })
  }
}
