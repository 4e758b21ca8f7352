import { byteProgressText } from '../../api/byte-progress.ts'
import { type Amounts, metered } from '../../backup/progress.ts'
import { ProgressBar } from '../core/progress.ts'
import type { Output } from '../core/shell.ts'

/** Shows bytes, rate and time left in a terminal. */
export class ByteBar {
  readonly show: (amounts: Amounts) => void
  private readonly bar: ProgressBar
  private doneBytes = 0

  constructor(output: Output, label: string) {
    this.bar = new ProgressBar(output, label, null)
    this.show = metered(progress => {
      const { doneBytes: done, totalBytes } = progress
      if (output.isTerminal)
        this.bar.show({ done, total: Math.max(1, totalBytes), detail: byteProgressText(progress) })
    })
  }

  /** For work whose total is known: returns a function that adds bytes. */
  toward(totalBytes: number): (bytes: number) => void {
    const add = (bytes: number) => {
      this.doneBytes += bytes
      this.show({ doneBytes: Math.min(this.doneBytes, totalBytes), totalBytes, isEstimate: false })
    }
    add(0)
    return add
  }

  stop(): void {
    this.bar.stop()
  }
}
