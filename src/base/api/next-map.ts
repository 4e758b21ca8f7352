/** What the client and the node both know about `Shards.NextMap`. */

/** The longest that a node holds the call. */
export const nextMapWaitMs = 60_000

/** The addresses whose appearance ends the call. */
export function addressesIn(
  nodes: readonly { readonly address: string; readonly clientAddress: string }[],
): string[] {
  return [...new Set(nodes.flatMap(({ address, clientAddress }) => [address, clientAddress]))]
}
