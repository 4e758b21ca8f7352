/** Optimizes a function whose objects are all dead afterward, and then calls the `ProcessMemory` method in its argument. */
import { processMemory } from '../../src/server/process-memory.ts'

class Item {
  readonly number: number
  constructor(number: number) {
    this.number = number
  }
}

export function createItem(number: number): Item {
  return new Item(number)
}

const memory = processMemory(Number.POSITIVE_INFINITY)
const items: Item[] = []
for (let i = 0; i < 1_000_000; i++) items[i % 1_000] = createItem(i)
items.length = 0
// A pending collection does not keep the process alive.
const timer = setInterval(() => {}, 10)
await new Promise(resolve => setImmediate(resolve))
await memory[process.argv[2] as 'collect' | 'shrink' | 'collectNow']()
clearInterval(timer)
