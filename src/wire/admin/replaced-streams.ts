import type { NodeService } from '../../cluster/node/node-service.ts'
import type { Administrator } from '../auth/operation.ts'

/**
 * Replacing a stream deletes it. One that this restore has published is its own, and is not replaced again. One that has
 * never had a record is no loss, and a reconnecting client that creates its topic must not block the restore.
 */
export async function checkReplacing(
  names: readonly string[],
  restoreId: string,
  { streams }: NodeService,
  { restrictions }: Administrator,
): Promise<void> {
  if (names.length === 0 || !restrictions.has('delete-stream')) return
  await streams.catchUp()
  for (const stream of names.flatMap(name => streams.known(name) ?? [])) {
    if (stream.restoreId === restoreId) continue
    const { partitions } = await streams.describe(stream.name)
    if (partitions.some(({ end, hidden, error }) => end > 0 || hidden !== undefined || error !== null))
      throw restrictions.denial('delete-stream')
  }
}
