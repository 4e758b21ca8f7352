import type { Slices } from '../../../base/lib/slices.ts'
import type { ListItem } from '../command.ts'

/**
 * A list reply whose items are still ranges of the rows that they were read from. An encoder that knows this class copies them
 * from there. Any other caller gets `items`, which creates an object and a view for each.
 */
export class SlicedList {
  readonly kind = 'list'
  readonly slices: Slices
  /** With `both`, each key is followed by its value. */
  readonly holds: 'keys' | 'values' | 'both'
  private created: ListItem[] | null = null

  constructor(slices: Slices, holds: SlicedList['holds']) {
    this.slices = slices
    this.holds = holds
  }

  /** The number of items. */
  get count(): number {
    return this.holds === 'both' ? this.slices.length / 2 : this.slices.length
  }

  get items(): readonly ListItem[] {
    if (this.created !== null) return this.created
    const { slices, holds } = this
    const items: ListItem[] = []
    for (let i = 0; i < slices.length; i++)
      if (holds === 'both') items.push({ key: slices.view(i), value: slices.view(++i) })
      else items.push(holds === 'keys' ? { key: slices.view(i) } : { value: slices.view(i) })
    this.created = items
    return items
  }
}
