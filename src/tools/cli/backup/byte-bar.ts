import { jobReporter, ProgressMeter } from '../../../backup/progress.ts'
import { byteProgressText, type Job } from '../../../base/api/byte-progress.ts'
import type { Nodes } from '../core/connection.ts'
import { ProgressBar } from '../core/progress.ts'
import type { Output } from '../core/shell.ts'

export function reportJob(nodes: Nodes, { id: jobId, doneBytes, totalBytes, isEstimate, ...job }: Job) {
  const bytes = { bytesDone: BigInt(doneBytes), bytesTotal: BigInt(totalBytes), estimated: isEstimate }
  return nodes.admin('reportProgress', { ...job, ...bytes, jobId })
}

/** Shows bytes, rate and time left in a terminal and, given `nodes`, in their web UI. */
export class ByteBar extends ProgressMeter {
  private readonly bar: ProgressBar

  constructor(output: Output, label: 'backup' | 'restore' | 'verify', nodes?: Nodes) {
    const bar = new ProgressBar(output, label, null)
    const report =
      nodes === undefined || label === 'verify' ? null : jobReporter(label, job => reportJob(nodes, job))
    super(progress => {
      const { doneBytes: done, totalBytes } = progress
      if (output.isTerminal)
        bar.show({ done, total: Math.max(1, totalBytes), detail: byteProgressText(progress) })
      report?.(progress)
    })
    this.bar = bar
  }

  override stop(): void {
    super.stop()
    this.bar.stop()
  }
}
