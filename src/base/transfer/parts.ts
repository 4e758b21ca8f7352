/**
 * A snapshot, a shard's copy for a backup and an image are all *transfers*: named, checksummed parts that a node holds under
 * an ID (leases.ts), and that a receiver downloads in chunks (download.ts).
 */
export interface Part {
  readonly name: string
  readonly bytes: number
  readonly crc: number
}

/** Starts the name of a part that is a record file. A receiver links it into place, whereas it copies rows into its state. */
export const recordPartPrefix = 'log.'

export interface Chunk {
  readonly part: string
  readonly position: number
  readonly length: number
}

/** IDs and names come from clients and other nodes, and become paths. These forms cannot leave a directory. */
export const isTransferId = (id: unknown) => typeof id === 'string' && /^[0-9a-f]{32}$/.test(id)
export const isPartName = (name: unknown) => typeof name === 'string' && /^[a-z][a-z0-9.-]{0,99}$/.test(name)

/** Checks what another node has sent. */
export function isTransfer({ id, parts }: { readonly id: string; readonly parts: readonly Part[] }): boolean {
  const isCount = (value: number) => Number.isSafeInteger(value) && value >= 0
  return (
    isTransferId(id) &&
    Array.isArray(parts) &&
    parts.every(part => isPartName(part?.name) && isCount(part.bytes) && isCount(part.crc)) &&
    new Set(parts.map(({ name }) => name)).size === parts.length
  )
}
