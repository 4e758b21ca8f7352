/** Shows progress as a bar in a terminal, or as one line per change in a pipe. */
import { SingleBar } from 'cli-progress'
import { doublingText } from '../../../base/api/health/doubling.ts'
import type { RebalanceStatus } from '../../../base/gen/roundhouse/v1/admin.ts'
import { bytesText, secondsText } from '../../../base/lib/units.ts'
import type { Output } from './shell.ts'

export interface Step {
  readonly done: number
  readonly total: number
  /** The text after the bar: bytes, rate, time left, and what limits or blocks them. */
  readonly detail: string
}

export class ProgressBar {
  private readonly output: Output
  private readonly label: string
  private readonly unit: string | null
  private bar: SingleBar | null = null
  private last = ''

  /** `unit` names what `done` and `total` count. If it is null, they only set the length of the bar. */
  constructor(output: Output, label: string, unit: string | null = 'replicas') {
    this.output = output
    this.label = label
    this.unit = unit
  }

  show(step: Step): void {
    const counted = this.unit === null ? '' : `${step.done} of ${step.total} ${this.unit}`
    const line = `${this.label}: ${[counted, step.detail].filter(part => part !== '').join(', ')}`
    if (this.output.stream === null) {
      if (line !== this.last) this.output.write(`${line}\n`)
      this.last = line
      return
    }
    const total = Math.max(1, step.total)
    const done = step.total === 0 ? 1 : step.done
    if (this.bar === null) {
      this.bar = new SingleBar({
        format: `${this.label} {bar} {percentage}%  ${this.unit === null ? '' : `{value}/{total} ${this.unit}  `}{detail}`,
        barCompleteChar: '█',
        barIncompleteChar: '░',
        barsize: 28,
        hideCursor: true,
        gracefulExit: false,
        stream: this.output.stream,
      })
      this.bar.start(total, done, { detail: step.detail })
    }
    this.bar.setTotal(total)
    this.bar.update(done, { detail: step.detail })
  }

  /** Leaves the bar on screen and restores the cursor. */
  stop(): void {
    this.bar?.stop()
    this.bar = null
  }
}

/** Summarizes the doubling and the moves in progress. */
export function detailOf(rebalance: RebalanceStatus): string {
  const { doubling, movesTotal, state } = rebalance
  if (doubling === undefined) return movesDetailOf(rebalance)
  const moves = movesTotal > 0 ? movesDetailOf(rebalance) : state === 'paused' ? pausedText : ''
  return [moves, doublingText(doubling)].filter(part => part !== '').join('; ')
}

const pausedText = 'paused (run "roundhouse rebalance resume")'

/** The most important comes first: bytes, rate, time left and any blocker. */
function movesDetailOf(rebalance: RebalanceStatus): string {
  const bytes = `${bytesText(Number(rebalance.bytesDone))} of ${bytesText(Number(rebalance.bytesTotal))}`
  if (rebalance.state === 'paused') return `${pausedText}, ${bytes}`
  const hasBytes = rebalance.bytesTotal > 0n
  const parts = hasBytes ? [bytes] : []
  if (rebalance.state === 'running') {
    if (hasBytes) parts.push(`${bytesText(rebalance.bytesPerSecond)}/s`)
    if (rebalance.etaS !== undefined) parts.push(`${secondsText(rebalance.etaS)} left`)
    if (rebalance.fullSpeed) parts.push('at full speed')
    if (rebalance.limitedBy !== undefined) parts.push(`limited by ${rebalance.limitedBy}`)
  }
  if (rebalance.blockedBy !== '') parts.push(`waiting for: ${rebalance.blockedBy}`)
  return parts.join(', ')
}
