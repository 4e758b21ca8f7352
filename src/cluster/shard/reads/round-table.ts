/**
 * The undecided read rounds of a node, by their consecutive numbers. A Map would keep every finished round alive until the
 * next full collection (lib/churn-map.ts).
 */
export class RoundTable<Round> {
  private readonly slots: ({ readonly round: Round; readonly tick: number } | null)[]
  private readonly ticksMax: number
  private ticks = 0
  /** The rounds from `first` to `last` have a slot each, which is null once the round is deleted. */
  private first = 1
  private last = 0

  /** A round is forgotten after `ticksMax` ticks. */
  constructor(roundsMax: number, ticksMax: number) {
    this.slots = new Array(roundsMax).fill(null)
    this.ticksMax = ticksMax
  }

  get isFull(): boolean {
    return this.last - this.first + 1 >= this.slots.length
  }

  /** Returns the round's number. The table must not be full. */
  add(round: Round): number {
    this.slots[++this.last % this.slots.length] = { round, tick: this.ticks }
    return this.last
  }

  get(number: number): Round | undefined {
    return number < this.first || number > this.last
      ? undefined
      : this.slots[number % this.slots.length]?.round
  }

  /** The round must be in the table. */
  delete(number: number): void {
    this.slots[number % this.slots.length] = null
    this.dropOld()
  }

  tick(): void {
    this.ticks++
    this.dropOld()
  }

  private dropOld(): void {
    const { slots } = this
    for (; this.first <= this.last; this.first++) {
      const slot = slots[this.first % slots.length]
      if (slot != null && this.ticks - slot.tick < this.ticksMax) return
      slots[this.first % slots.length] = null
    }
  }
}
