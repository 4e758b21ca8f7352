import { RoundhouseError } from '../../../base/errors.ts'
import type { ClusterMetadata } from '../../../core/metadata/metadata.ts'

/**
 * Throws NO_MAJORITY unless the node reaches a majority of the meta shard's voters. Without one, it cannot tell nodes that are
 * down from nodes that it is cut off from, and its metadata may be outdated, so it must decide nothing about other nodes.
 */
export function requireMajority(
  node: string,
  voters: readonly string[],
  reaches: (voter: string) => boolean,
): void {
  const reached = voters.filter(voter => voter === node || reaches(voter)).length
  if (voters.length > 0 && 2 * reached <= voters.length)
    throw new RoundhouseError('NO_MAJORITY', { node, reached, voters: voters.length })
}

export function hasMajority<Voter>(voters: readonly Voter[], counts: (voter: Voter) => boolean): boolean {
  return 2 * voters.filter(counts).length > voters.length
}

export function votersOf(metadata: ClusterMetadata | null, group: number): string[] {
  return metadata?.shards.get(group)?.voters.map(({ node }) => node) ?? []
}
