import { RoundhouseError } from '../../base/errors.ts'
import { levelMin } from '../../base/feature-levels.ts'
import type { Bytes } from '../../base/lib/bytes.ts'
import type { CommandTable } from '../commands/command.ts'
import { levelOf } from '../commands/machine/release.ts'
import type { ClusterMetadata, NodeRecord } from './metadata.ts'

/**
 * The cluster's feature level defines what every member understands, and therefore what may be written to a log
 * (feature-levels.ts). A node reads it from its local metadata. A stale copy can only understate it, because
 * the level never falls and rises only when every member has registered support for it. A node without metadata throws
 * NOT_READY wherever these checks would throw LEVEL_TOO_LOW.
 */

/** The cluster's feature level, as far as a node with this copy of the metadata knows. */
export const levelIn = (metadata: Pick<ClusterMetadata, 'level'> | null) => metadata?.level ?? levelMin

/** A node that registered before feature levels existed has level 1. */
export const levelOfNode = ({ level }: Pick<NodeRecord, 'level'>) => level ?? 1

/** The highest level that all nodes support, ignoring those that have left. */
export function commonLevel(nodes: readonly Pick<NodeRecord, 'level' | 'state'>[]): number {
  const levels = nodes.filter(({ state }) => state !== 'left').map(levelOfNode)
  return levels.length === 0 ? 1 : Math.min(...levels)
}

/** Throws LEVEL_TOO_LOW if these operations need a higher feature level than the cluster has. */
export function rejectAbove(
  metadata: Pick<ClusterMetadata, 'level' | 'nodes'> | null,
  operations: readonly { readonly command: string; readonly args?: readonly Bytes[] }[],
  table: CommandTable,
): void {
  const needed = levelOf(operations, table)
  const level = levelIn(metadata)
  if (needed <= level) return
  // LEVEL_TOO_LOW would be a guess, and callers take it as final or fall back to an older command.
  if (metadata === null) throw new RoundhouseError('NOT_READY', { why: 'it has not joined a cluster yet' })
  const { command } = operations.find(each => levelOf([each], table) === needed)!
  const behind = metadata.nodes.filter(node => node.state !== 'left' && levelOfNode(node) < needed)
  throw new RoundhouseError('LEVEL_TOO_LOW', {
    command,
    needed,
    level,
    behind: behind.map(node => `${node.nodeId} (${levelOfNode(node)})`).join(', '),
  })
}
