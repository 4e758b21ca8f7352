import type { NodeView } from './options.ts'

/**
 * Whether the node works but reaches no quorum. Its clients may still reach the others, so discovery must name those. A client
 * that is told of this node alone forgets the others, and stays for as long as the partition lasts.
 */
export function isCutOff(node: Pick<NodeView, 'isHealthy' | 'isServing'>): boolean {
  return node.isHealthy() && !node.isServing()
}
