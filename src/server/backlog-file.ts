/**
 * `events.json` in the data directory: the events that the node has not yet recorded in the cluster's event log. Writes are
 * asynchronous and their errors are ignored, because a hung or full disk is among the things to report. The file is not
 * synced, so a power failure can lose its last changes.
 */

import { rename, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { pause } from '../base/lib/clock.ts'
import { tryReadText } from '../base/lib/read-text.ts'
import { fits } from '../base/lib/shape.ts'
import { tryJson } from '../base/lib/try-json.ts'
import { backlogMax } from '../cluster/node/event-log/event-log.ts'
import type { BacklogStore, EventBacklog } from '../cluster/node/event-log/ports.ts'
import { isEventReport } from '../core/metadata/event-log/append.ts'
import { list, optional, text } from '../core/metadata/rows.ts'

const fileName = 'events.json'
/** A burst of changes shares one write. */
const pauseMs = 100
const retryMs = 5_000

const isBacklog = fits<EventBacklog>({
  version: text,
  reports: list(report => isEventReport(report) && text((report as { key?: unknown }).key), backlogMax),
  ending: optional(text),
})

export class BacklogFile implements BacklogStore {
  readonly previous: EventBacklog | null
  private readonly path: string
  private readonly closing = new AbortController()
  private unsaved: (() => EventBacklog) | null = null
  private writing: Promise<void> | null = null

  constructor(directory: string) {
    this.path = join(directory, fileName)
    const saved = tryJson(tryReadText(this.path) ?? '')
    this.previous = isBacklog(saved) ? (saved as EventBacklog) : null
  }

  save(current: () => EventBacklog): void {
    if (this.closing.signal.aborted) return
    this.unsaved = current
    this.writing ??= this.write()
  }

  /** Completes the last write. */
  async close(): Promise<void> {
    this.closing.abort()
    await this.writing
  }

  private async write(): Promise<void> {
    const { signal } = this.closing
    for (let current = this.unsaved; current !== null; current = this.unsaved) {
      this.unsaved = null
      try {
        await writeFile(`${this.path}.tmp`, JSON.stringify(current()), { mode: 0o600 })
        await rename(`${this.path}.tmp`, this.path)
        await pause(pauseMs, signal)
      } catch {
        if (!signal.aborted) this.unsaved ??= current
        await pause(retryMs, signal)
      }
    }
    this.writing = null
  }
}
