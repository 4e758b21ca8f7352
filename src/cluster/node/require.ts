import { invalid, RoundhouseError } from '../../base/errors.ts'

/** Unwraps a value that is available once the node has joined a cluster. Throws NOT_READY. */
export function requireJoined<Known>(known: Known | null | undefined): Known {
  if (known === null || known === undefined)
    throw new RoundhouseError('NOT_READY', { why: 'it has not joined a cluster yet' })
  return known
}

export const unknownAddress = (node: string) =>
  new RoundhouseError('UNREACHABLE', { address: node, why: 'its address is not known' })

/** Throws UNREACHABLE. */
export function requireAddress(node: string, address: string | null): string {
  if (address === null) throw unknownAddress(node)
  return address
}

/** Throws INVALID_ARGUMENT unless a cluster of `count` shards has this one. */
export function requireShard(shard: number, count: number): void {
  if (!(Number.isInteger(shard) && shard >= 0 && shard < count))
    throw invalid(`shard ${shard}`, `0 to ${count - 1}`)
}
