/** Shows in a terminal how much of its input an import has read. */
import { statSync } from 'node:fs'
import { byteProgressText } from '../../../base/api/byte-progress.ts'
import { bytesText } from '../../../base/lib/units.ts'
import { ProgressBar } from '../core/progress.ts'
import type { Output } from '../core/shell.ts'

const intervalMs = 500

export class InputProgress {
  private readonly output: Output
  /** Null for a pipe. */
  private readonly totalBytes: number | null
  private doneBytes = 0

  constructor(output: Output, path = '-') {
    this.output = output
    const stats = path === '-' ? undefined : statSync(path, { throwIfNoEntry: false })
    this.totalBytes = stats?.isFile() ? stats.size : null
  }

  async *counted(source: AsyncIterable<Uint8Array | string>): AsyncGenerator<Uint8Array | string> {
    for await (const chunk of source) {
      this.doneBytes += Buffer.byteLength(chunk)
      yield chunk
    }
  }

  /** The bar is removed at the end, because the result or the error takes its place. */
  async during(work: Promise<unknown>): Promise<void> {
    const { output, totalBytes } = this
    const bar = new ProgressBar(output, 'import', null)
    const startedMs = performance.now()
    const show = () => {
      const { doneBytes } = this
      const bytesPerSecond = Math.round((1_000 * doneBytes) / (performance.now() - startedMs))
      const detail =
        totalBytes === null
          ? `${bytesText(doneBytes)} read`
          : byteProgressText({ doneBytes, totalBytes, isEstimate: false, bytesPerSecond })
      bar.show({ done: doneBytes, total: totalBytes, detail })
    }
    const timer = output.isTerminal ? setInterval(show, intervalMs) : undefined
    await work.finally(() => {
      clearInterval(timer)
      bar.erase()
    })
  }
}
