/**
 * How a script may overlap with the other scripts of its connection.
 * - `in-shard`: it is expected to take one attempt. CallOrder keeps such scripts in order.
 * - `across`: it is known to cross shards. The transaction queue keeps such scripts in order.
 * - `alone`: it may need a second attempt, which a later script would overtake.
 */
export type Mode = 'in-shard' | 'across' | 'alone'

interface Waiting {
  readonly modeOf: () => Mode
  readonly start: () => void
  next: Waiting | null
}

/** Starts the pipelined scripts of one connection in order. Only those of one mode overlap. The pipeline bounds their number. */
export class ScriptOrder {
  private mode: Mode = 'alone'
  private running = 0
  private first: Waiting | null = null
  private last: Waiting | null = null

  /** `modeOf` is asked again when the script's turn comes, because its predecessors may have shown how it behaves. */
  run<Result>(modeOf: () => Mode, run: () => Promise<Result>): Promise<Result> {
    const start = () => run().finally(() => this.leave())
    if (this.first === null && this.enter(modeOf())) return start()
    return new Promise(resolve => {
      const waiting: Waiting = { modeOf, start: () => resolve(start()), next: null }
      if (this.first === null) this.first = waiting
      else this.last!.next = waiting
      this.last = waiting
    })
  }

  private enter(mode: Mode): boolean {
    if (this.running > 0 && (mode !== this.mode || mode === 'alone')) return false
    this.mode = mode
    this.running++
    return true
  }

  private leave(): void {
    if (--this.running > 0) return
    while (this.first !== null && this.enter(this.first.modeOf())) {
      const { start, next } = this.first
      this.first = next
      if (next === null) this.last = null
      start()
    }
  }
}
