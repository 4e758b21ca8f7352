/** Shows progress as a bar in a terminal, or as one line per change in a pipe. */
import { SingleBar } from 'cli-progress'
import { doublingText } from '../../../base/api/health/doubling.ts'
import type { RebalanceStatus } from '../../../base/gen/roundhouse/v1/admin.ts'
import { bytesText, secondsText } from '../../../base/lib/units.ts'
import type { Output } from './shell.ts'

export interface Step {
  readonly done: number
  /** Null while it is unknown. There is then no bar, only the text. */
  readonly total: number | null
  /** The text after the bar: bytes, rate, time left, and what limits or blocks them. */
  readonly detail: string
}

/** The bar on the terminal's last line. Standard output and standard error share that line. */
let current: ProgressBar | null = null

/** Writes a line of its own. A progress bar is erased first, and reappears below the line at its next step. */
export function writeNote(output: Output, line: string): void {
  current?.erase()
  output.write(`${line}\n`)
}

export class ProgressBar {
  private readonly output: Output
  private readonly label: string
  private readonly unit: string | null
  private bar: SingleBar | null = null
  private last = ''
  private hasTotal = false

  /** `unit` names what `done` and `total` count. If it is null, they only set the length of the bar. */
  constructor(output: Output, label: string, unit: string | null = 'replicas') {
    this.output = output
    this.label = label
    this.unit = unit
  }

  show(step: Step): void {
    const hasTotal = step.total !== null
    const counted =
      this.unit === null ? '' : `${step.done}${hasTotal ? ` of ${step.total}` : ''} ${this.unit}`
    const line = `${this.label}: ${[counted, step.detail].filter(part => part !== '').join(', ')}`
    if (this.output.stream === null) {
      if (line !== this.last) this.output.write(`${line}\n`)
      this.last = line
      return
    }
    const total = Math.max(1, step.total ?? 0)
    const done = step.total === 0 ? 1 : step.done
    const payload = { detail: hasTotal ? step.detail : line }
    if (current !== this || hasTotal !== this.hasTotal) current?.erase()
    if (this.bar === null) {
      current = this
      this.hasTotal = hasTotal
      this.bar = new SingleBar({
        format: hasTotal
          ? `${this.label} {bar} {percentage}%  ${this.unit === null ? '' : `{value}/{total} ${this.unit}  `}{detail}`
          : '{detail}',
        barCompleteChar: '█',
        barIncompleteChar: '░',
        barsize: 28,
        hideCursor: true,
        gracefulExit: false,
        stream: this.output.stream,
      })
      this.bar.start(total, done, payload)
    }
    this.bar.setTotal(total)
    this.bar.update(done, payload)
  }

  /** Leaves the bar on screen and restores the cursor. */
  stop(): void {
    this.bar?.stop()
    this.bar = null
    if (current === this) current = null
  }

  /** Fills the bar and stops it. Work can end between two steps, which would otherwise leave the bar short of its end. */
  finish(detail = ''): void {
    if (this.hasTotal) this.bar?.update(this.bar.getTotal(), { detail })
    this.stop()
  }

  erase(): void {
    if (this.bar === null) return
    this.stop()
    this.output.write('\x1b[A\x1b[K')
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
