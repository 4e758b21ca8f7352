/**
 * Reloads files when they change. They are polled, because mounted secrets change through nested symbolic links, which
 * file events miss.
 */
import { readFile } from 'node:fs/promises'
import type { Clock } from '../../base/lib/clock.ts'
import type { Logger } from '../../base/lib/logger.ts'
import { watchLimits } from '../../base/net/tls/certificate-watch.ts'

/** Interval at which the log repeats that the files have errors. */
const remindMs = 60_000

/** The contents of each file. One that is not configured is null. */
export type Contents = readonly (Buffer | Error | null)[]

/** The contents as one text, for comparison. */
export const versionOf = (contents: Contents) => JSON.stringify(contents.map(String))

export function contentsOf(paths: readonly string[]): Promise<Contents> {
  return Promise.all(paths.map(path => (path === '' ? null : readFile(path).catch((error: Error) => error))))
}

export interface WatchedFiles {
  /** How the log and the status name the files. */
  readonly name: string
  readonly paths: readonly string[]
  /** What was loaded at the start. */
  readonly contents: Contents
  /** Applies the changed files and returns their errors. */
  reload(contents: Contents): readonly string[] | Promise<readonly string[]>
}

export interface FileWatch {
  /** The names of the groups whose latest reload has failed. */
  failed(): string[]
  close(): void
}

/** Reloads once two polls in a row read the same contents, because files are written in chunks and one after the other. */
export function watchFiles(groups: readonly WatchedFiles[], clock: Clock, log: Logger): FileWatch {
  const failed = new Set<string>()
  const polls = groups.map(({ name, paths, contents: first, reload }) => {
    let read = versionOf(first)
    let seen = read
    let errors: readonly string[] = []
    let loggedMs = 0
    return async () => {
      const contents = await contentsOf(paths)
      if (isClosed) return
      const now = versionOf(contents)
      const isChanged = now !== read && now === seen
      seen = now
      if (isChanged) {
        read = now
        errors = await reload(contents)
        failed.delete(name)
        if (errors.length === 0) log.info(`${name} reloaded`)
        else failed.add(name)
      }
      if (errors.length === 0 || (!isChanged && clock.now() - loggedMs < remindMs)) return
      loggedMs = clock.now()
      log.error(`cannot reload ${name}: nothing new is granted, and revoked access may remain`, {
        why: errors,
      })
    }
  })
  let isClosed = false
  let cancel = () => {}
  const again = () => {
    if (!isClosed)
      cancel = clock.after(
        watchLimits.pollMs,
        () => void Promise.all(polls.map(poll => poll())).finally(again),
      )
  }
  again()
  return {
    failed: () => [...failed].sort(),
    close() {
      isClosed = true
      cancel()
    },
  }
}
