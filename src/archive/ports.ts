/** What the archive needs from its storage and from the cluster. The simulator has its own implementations. */
import type { Bytes } from '../lib/bytes.ts'
import type { LogPosition } from '../shard/archive/slices.ts'
import type { Chunk } from '../transfer/parts.ts'

/** The flat directory of one cluster's archive. */
export interface ArchiveStorage {
  /** Names the directory in messages. */
  readonly path: string
  /** Compression runs on other threads, which a simulation cannot have. */
  readonly compresses: boolean
  /** Empty if the directory does not exist. */
  list(): Promise<readonly string[]>
  /** Null if the file does not exist. */
  size(name: string): Promise<number | null>
  /** Returns fewer bytes at the end of the file. */
  read(name: string, position: number, length: number): Promise<Buffer>
  /** Resolves once the bytes are durable. Position 0 creates the file, which must not exist; any other needs it to exist. */
  write(name: string, position: number, chunks: readonly Bytes[]): Promise<void>
  /** Makes whatever any process has written to the file durable. */
  sync(name: string): Promise<void>
  /** Replaces `to` atomically, and resolves once that is durable. */
  rename(from: string, to: string): Promise<void>
  /** Succeeds if the file does not exist. */
  remove(name: string): Promise<void>
}

export interface ArchiveWriterId {
  readonly id: string
  readonly writer: number
}

/** See node/archive/archives.ts. The calls that name a writer reject with ARCHIVE_TAKEN once it has been replaced. */
export interface ArchiveSource {
  readonly clusterId: string
  readonly shardCount: number
  open(request: { readonly id: string; readonly location: string; readonly nonce: number }): Promise<number>
  /** Returns encoded slices. */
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
