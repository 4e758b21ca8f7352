/** Lets a backup copy the next shards while the last requests for earlier ones are still in flight. */
import { inParallel } from '../../base/lib/in-parallel.ts'

const mib = 1024 * 1024
/** An upload holds at most two parts. The lower bound limits the number of requests. */
const heldBytesOf = (fileBytes: number) => Math.min(Math.max(fileBytes, mib), 10 * mib)
const heldBytesMax = 32 * mib

/**
 * Like `inParallel`, but an item no longer counts once it calls `onUploading` with the length of its file, as far as memory
 * allows. It settles only when all items have ended.
 */
export async function overlappingUploads<Item>(
  items: readonly Item[],
  countMax: number,
  work: (item: Item, onUploading: (fileBytes: number) => void) => Promise<void>,
): Promise<void> {
  const started: Promise<void>[] = []
  const failures: unknown[] = []
  let heldBytes = 0
  await inParallel(items, countMax, item => {
    if (failures.length > 0) return Promise.resolve()
    return new Promise<void>(startNext => {
      let ownBytes = 0
      const onUploading = (fileBytes: number) => {
        if (heldBytes + heldBytesOf(fileBytes) > heldBytesMax) return
        ownBytes = heldBytesOf(fileBytes)
        heldBytes += ownBytes
        startNext()
      }
      const end = () => {
        heldBytes -= ownBytes
        startNext()
      }
      started.push(
        work(item, onUploading)
          .catch((error: unknown) => failures.push(error))
          .then(end),
      )
    })
  })
  await Promise.all(started)
  if (failures.length > 0) throw failures[0]
}
