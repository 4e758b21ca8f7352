import { Prng } from '../../src/base/lib/prng.ts'

export class Dice extends Prng {
  chance(probability: number): boolean {
    return this.next() < probability
  }

  pick<const Item>(items: readonly Item[]): Item {
    return items[this.below(items.length)]!
  }

  /** Picks the same item whatever others are unsuitable, so that a step keeps its meaning in a shorter sequence. */
  pickWhere<Item>(items: readonly Item[], isSuitable: (item: Item) => boolean): Item | undefined {
    const first = this.below(items.length)
    return [...items.slice(first), ...items.slice(0, first)].find(isSuitable)
  }

  override fork(): Dice {
    return new Dice(this.uint32())
  }
}
