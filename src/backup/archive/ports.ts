/** What the archive needs from the cluster. */
import type { Bytes } from '../../base/lib/bytes.ts'
import type { Chunk } from '../../base/transfer/parts.ts'
import type { LogPosition } from '../../cluster/shard/archive/excerpts.ts'

export interface ArchiveWriterId {
  readonly id: string
  readonly writer: number
}

/** See node/archive/archives.ts. The calls that name a writer reject with ARCHIVE_TAKEN once it has been replaced. */
export interface ArchiveSource {
  readonly clusterId: string
  shardCount(): Promise<number>
  open(request: { readonly id: string; readonly location: string; readonly nonce: number }): Promise<number>
  /** Returns encoded excerpts. */
  read(
    request: ArchiveWriterId & {
      readonly positions: readonly LogPosition[]
      readonly throughMs: number
      readonly error: string
    },
  ): Promise<Bytes>
  noteGap(request: ArchiveWriterId & { readonly why?: string; readonly throughMs: number }): Promise<void>
  /** Reads from a transfer that a node holds. */
  readChunk(node: string, transfer: string, chunk: Chunk): Promise<Bytes>
}
