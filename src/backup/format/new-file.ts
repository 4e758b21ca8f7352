import { createHash } from 'node:crypto'
import { type FileHandle, open, rename, rm } from 'node:fs/promises'
import { join } from 'node:path'
import type { Bytes } from '../../lib/bytes.ts'
import type { FileEntry } from './manifest.ts'

/** A file of a backup that is being written. */
export interface NewFile {
  /** The length so far. */
  readonly bytes: number
  /** Calls must not overlap. */
  write(...chunks: readonly Bytes[]): Promise<void>
}

/**
 * Resolves once the file is durable. It has a temporary name until then, so an existing file, which may be a hard link into
 * another backup, is replaced and never modified. A failure leaves nothing behind.
 */
export async function writeNewFile(
  directory: string,
  file: string,
  fill: (out: NewFile) => Promise<void>,
): Promise<FileEntry> {
  const path = join(directory, file)
  const handle = await open(`${path}.new`, 'w', 0o600)
  const sum = createHash('sha256')
  const out = {
    bytes: 0,
    async write(...chunks: readonly Bytes[]) {
      for (const chunk of chunks) {
        sum.update(chunk)
        out.bytes += chunk.length
        await writeAll(handle, chunk)
      }
    },
  }
  try {
    await fill(out)
    await handle.sync()
  } catch (error) {
    await rm(`${path}.new`, { force: true })
    throw error
  } finally {
    await handle.close()
  }
  await rename(`${path}.new`, path)
  return { file, bytes: out.bytes, sha256: sum.digest('hex') }
}

async function writeAll(handle: FileHandle, bytes: Bytes): Promise<void> {
  for (let at = 0; at < bytes.length; ) at += (await handle.write(bytes, at)).bytesWritten
}

/** Whether a write or a sync failed because of a full disk, a quota or the file size limit. A state store wraps such errors. */
export function isOutOfSpace(error: unknown): boolean {
  const { code } = error as { readonly code?: string }
  return ['ENOSPC', 'EDQUOT', 'EFBIG', 'NO_SPACE', 'STORAGE_FAILED'].includes(code ?? '')
}
