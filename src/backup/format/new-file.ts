import { createHash } from 'node:crypto'
import { RoundhouseError } from '../../base/errors.ts'
import type { Bytes } from '../../base/lib/bytes.ts'
import { type Fill, StorageError } from '../objects/ports.ts'
import type { Storage } from '../objects/storage.ts'

/** The length and the checksum are those of the content, before any encryption. */
export interface FileEntry {
  readonly file: string
  readonly bytes: number
  readonly sha256: string
}

/** A file of a backup that is being written. */
export interface NewFile {
  /** The length so far. */
  readonly bytes: number
  /** Calls must not overlap. */
  write(...chunks: readonly Bytes[]): Promise<void>
}

/** The files now belong to another process, so this one must not delete any. */
export class TakenOver extends RoundhouseError<'BACKUP'> {
  constructor({ path }: Storage) {
    super('BACKUP', { directory: path, why: 'another backup is writing to it; choose a new directory' })
  }
}

/** Resolves once the file is durable. A failure of `fill` leaves nothing behind. Throws TakenOver if the file exists. */
export async function writeNewFile(
  storage: Storage,
  file: string,
  fill: (out: NewFile) => Promise<void>,
  expectedBytes?: number,
): Promise<FileEntry> {
  const sum = createHash('sha256')
  let bytes = 0
  const summing: Fill = write =>
    fill({
      get bytes() {
        return bytes
      },
      async write(...chunks) {
        for (const chunk of chunks) {
          sum.update(chunk)
          bytes += chunk.length
          await write(chunk)
        }
      },
    })
  if (!(await storage.create(file, summing, expectedBytes))) throw new TakenOver(storage)
  return { file, bytes, sha256: sum.digest('hex') }
}

/** Whether a write or a sync failed because of a full disk, a quota or the file size limit. A state store wraps such errors. */
export function isOutOfSpace(error: unknown): boolean {
  const code = error instanceof StorageError ? error.reason : (error as { readonly code?: string }).code
  return ['ENOSPC', 'EDQUOT', 'EFBIG', 'NO_SPACE', 'STORAGE_FAILED'].includes(code ?? '')
}
