/** The loss of one page of a journal, which must be harmless or noticed (journal-rules.ts). */
import { decodeHeader, frameAlignment } from '../../src/storage/journal/frame.ts'
import type { SimMachine } from './sim-cluster.ts'

/** Zeroes the page in which the newest frame with records starts, because that loss is most like a torn write. */
export function loseLastPage({ disk }: SimMachine): void {
  let last = { sequence: 0, path: '', position: 0 }
  for (const path of disk.list('journal').map(name => `journal/${name}`)) {
    const file = disk.open(path)
    const bytes = file.read(0, file.size())
    file.close()
    for (let position = 0; position < bytes.length; position += frameAlignment) {
      const header = decodeHeader(bytes, position)
      if (header !== null && header.rows > 0 && header.sequence > last.sequence)
        last = { sequence: header.sequence, path, position }
    }
  }
  if (last.sequence > 0) disk.losePage(last.path, last.position)
}
