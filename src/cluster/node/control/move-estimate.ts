/** Estimates when a rebalancing will end. Only the time in which it makes progress counts, not the time that it has waited. */
import { secondsLeft, steadySeconds } from '../../../base/lib/time-left.ts'

export interface MoveSample {
  readonly atMs: number
  readonly movesDone: number
  readonly bytesDone: number
}

export class MoveEstimate {
  /** The oldest sample is the last one before any progress, or the latest one that is `steadySeconds` old. */
  private samples: MoveSample[] = []

  add(sample: MoveSample): void {
    const { samples } = this
    const [first] = samples
    if (first?.movesDone === sample.movesDone && first.bytesDone === sample.bytesDone) samples.length = 0
    samples.push(sample)
    while (samples.length > 1 && sample.atMs - samples[1]!.atMs >= 1_000 * steadySeconds) samples.shift()
  }

  /** Bytes are the finer measure, but none remain while the last snapshots are installed. */
  secondsLeft(movesLeft: number, bytesLeft: number): number | null {
    const [first, last] = [this.samples[0], this.samples.at(-1)]
    if (first === undefined || last === undefined || first === last) return null
    const seconds = (last.atMs - first.atMs) / 1_000
    return (
      secondsLeft(bytesLeft, (last.bytesDone - first.bytesDone) / seconds, seconds) ??
      secondsLeft(movesLeft, (last.movesDone - first.movesDone) / seconds, seconds)
    )
  }
}
