/**
 * The prompt's history file: one entry per line, newest last, readable only by its owner. Entries can contain sensitive
 * values, so the history can be disabled, and lines that start with a space are not saved.
 */
import { appendFileSync, chmodSync, mkdirSync, readFileSync } from 'node:fs'
import { homedir } from 'node:os'
import { dirname, join } from 'node:path'
import { replaceFile } from '../../../base/lib/replace-file.ts'

export const historyLinesMax = 1_000
const ownerOnly = 0o600

/** ROUNDHOUSE_HISTORY, or a file under XDG_STATE_HOME or the home directory. Null if the history is disabled, or there is no such directory. */
export function historyPath(
  env: Readonly<Record<string, string | undefined>>,
  home = homeDirectory(),
): string | null {
  if (env.ROUNDHOUSE_HISTORY !== undefined)
    return env.ROUNDHOUSE_HISTORY === '' ? null : env.ROUNDHOUSE_HISTORY
  const { XDG_STATE_HOME: state = '' } = env
  if (state !== '') return join(state, 'roundhouse', 'history')
  return home === '' ? null : join(home, '.roundhouse_history')
}

/** Empty for a user without HOME and without an entry in the user database, as in many containers. */
function homeDirectory(): string {
  try {
    return homedir()
  } catch {
    return ''
  }
}

export class HistoryFile {
  private readonly path: string
  private last = ''

  constructor(path: string) {
    this.path = path
  }

  /** Returns the entries newest first, as readline expects. Throws any system error except ENOENT. */
  load(): string[] {
    let text = ''
    try {
      text = readFileSync(this.path, 'utf8')
    } catch (error) {
      if ((error as NodeJS.ErrnoException).code !== 'ENOENT') throw error
    }
    const all = text.split('\n').filter(line => line !== '')
    const retained = all.slice(-historyLinesMax)
    if (all.length > 2 * historyLinesMax) replaceFile(this.path, `${retained.join('\n')}\n`)
    if (text !== '') chmodSync(this.path, ownerOnly)
    this.last = retained.at(-1) ?? ''
    return retained.reverse()
  }

  /** Appends immediately, so that concurrent prompts do not overwrite each other's entries. */
  add(line: string): void {
    if (line.trim() === '' || line.startsWith(' ') || line === this.last) return
    mkdirSync(dirname(this.path), { recursive: true, mode: 0o700 })
    appendFileSync(this.path, `${line}\n`, { mode: ownerOnly })
    this.last = line
  }
}
