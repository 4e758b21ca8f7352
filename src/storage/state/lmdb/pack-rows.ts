import { setImmediate as nextTurn } from 'node:timers/promises'
import type { Memtable } from '../memtable.ts'
import type { MemtableImage } from '../memtable-image.ts'

type Block = Uint8Array<ArrayBuffer>

/** Collects the blocks of a memtable, one per turn of the event loop. */
export async function packInTurns(memtable: Memtable): Promise<Block[]> {
  const packed: Block[] = []
  for (const block of memtable.pack()) {
    packed.push(block)
    await nextTurn()
  }
  return packed
}

/** Copies the memtables as they are when it is called. */
export async function imagesInTurns(memtables: readonly Memtable[]): Promise<MemtableImage[]> {
  const images: MemtableImage[] = []
  for (const copying of memtables.map(memtable => memtable.image())) {
    let step = copying.next()
    for (; step.done !== true; step = copying.next()) await nextTurn()
    images.push(step.value)
  }
  return images
}
