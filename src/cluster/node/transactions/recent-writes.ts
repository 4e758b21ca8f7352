import type { CommandTable } from '../../../core/commands/command.ts'
import { addLocksOf, type Piece } from '../../../core/commands/transactions/piece.ts'
import type { KeyLocks } from '../../../core/keyspace/transactions/rows.ts'
import type { Replica } from '../../shard/replica/replica.ts'

interface RecentWrite {
  readonly id: string
  /** The revision of the piece's PREPARE or, at the primary shard, of its COMMIT. */
  readonly revision: number
  readonly piece: Piece
}

interface Held extends RecentWrite {
  readonly bytes: number
  /** Null until a trial needs them. */
  keys: KeyLocks | null
}

const piecesPerShardMax = 16
const defaultBytesMax = 32 * 1024 * 1024
/** The estimated size of the object around an argument. */
const argumentBytes = 128

/** Stops counting beyond `bytesMax`. */
function bytesOf({ operations }: Piece, bytesMax: number): number {
  let bytes = 0
  for (const { args } of operations) {
    for (const { length } of args) bytes += length + argumentBytes
    if (bytes > bytesMax) break
  }
  return bytes
}

/**
 * The pieces that this node has committed and its own replicas may not have applied yet. A trial runs on top of them, so
 * that consecutive transactions on a hot key do not have to wait for replication. They are only a hint: a trial that
 * sees a wrong state fails validation.
 */
export class RecentWrites {
  private readonly bytesMax: number
  private current = new Map<number, Held[]>()
  private previous = new Map<number, Held[]>()
  private currentBytes = 0

  constructor(bytesMax: number = defaultBytesMax) {
    this.bytesMax = bytesMax
  }

  /** Ignores a piece that does not fit. Each of the two maps has half of the space. */
  add(shard: number, { id, revision, piece }: RecentWrite): void {
    const bytesLeft = this.bytesMax / 2 - this.currentBytes
    const bytes = bytesOf(piece, bytesLeft)
    if (bytes > bytesLeft) return
    this.currentBytes += bytes
    const writes = this.current.get(shard) ?? []
    this.current.set(shard, writes)
    if (writes.push({ id, revision, piece, bytes, keys: null }) > piecesPerShardMax)
      this.currentBytes -= writes.shift()!.bytes
  }

  missingFrom({ group, revision, locks }: Replica): Piece[] {
    return this.of(group)
      .filter(each => revision < each.revision || locks.holders.has(each.id))
      .map(each => each.piece)
  }

  writesAny(shard: number, keys: readonly string[], table: CommandTable): boolean {
    return this.of(shard).some(each => {
      each.keys ??= addLocksOf(each.piece.operations, table)
      return keys.some(key => each.keys!.has(key))
    })
  }

  private of(shard: number): Held[] {
    return [...(this.previous.get(shard) ?? []), ...(this.current.get(shard) ?? [])]
  }

  /** Discards what was added before the previous call. */
  age(): void {
    if (this.current.size + this.previous.size === 0) return
    this.previous = this.current
    this.current = new Map()
    this.currentBytes = 0
  }
}
