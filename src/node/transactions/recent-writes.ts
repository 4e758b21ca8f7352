import type { Piece } from '../../commands/transactions/piece.ts'
import type { Replica } from '../../shard/replica.ts'

interface RecentWrite {
  readonly id: string
  /** The revision of the piece's PREPARE or, at home, of its COMMIT. */
  readonly revision: number
  readonly piece: Piece
}

const piecesPerShardMax = 16

/**
 * The pieces that this node has committed and its own replicas may not have applied yet. A trial runs on top of them, so
 * that consecutive transactions on a hot key do not have to wait for replication. They are only a hint: a trial that
 * sees a wrong state fails validation.
 */
export class RecentWrites {
  private current = new Map<number, RecentWrite[]>()
  private previous = new Map<number, RecentWrite[]>()

  add(shard: number, write: RecentWrite): void {
    const writes = this.current.get(shard) ?? []
    this.current.set(shard, writes)
    if (writes.push(write) > piecesPerShardMax) writes.shift()
  }

  missingFrom({ group, revision, locks }: Replica): Piece[] {
    const writes = [...(this.previous.get(group) ?? []), ...(this.current.get(group) ?? [])]
    return writes
      .filter(each => revision < each.revision || locks.holders.has(each.id))
      .map(each => each.piece)
  }

  /** Discards what was added before the previous call. */
  age(): void {
    if (this.current.size + this.previous.size === 0) return
    this.previous = this.current
    this.current = new Map()
  }
}
