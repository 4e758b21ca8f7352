import { closeSync, openSync, readSync } from 'node:fs'
import { join } from 'node:path'
import { RoundhouseError } from '../../../base/errors.ts'
import { assert } from '../../../base/lib/assert.ts'
import type { Bytes } from '../../../base/lib/bytes.ts'
import { deferred } from '../../../base/lib/deferred.ts'
import { disposable } from '../../../base/lib/disposable.ts'
import type { LoadFile } from '../../../base/system/page-cache.ts'
import type { Snapshot, SnapshotManifest } from '../../../cluster/shard/ports.ts'

/** A checkpoint copied to files (snapshots/<id>/<part>), readable by position until it is released. */
export class FileSnapshot implements Snapshot {
  readonly manifest: SnapshotManifest
  private readonly directory: string
  private readonly remove: () => void
  private readonly loadFile: LoadFile
  private readonly files = new Map<string, number>()
  private released = false

  constructor(
    manifest: SnapshotManifest,
    directory: string,
    remove: () => void,
    loadFile: LoadFile = () => false,
  ) {
    this.loadFile = loadFile
    this.manifest = manifest
    this.directory = directory
    this.remove = remove
  }

  load(part: string, position: number, length: number): Promise<void> | null {
    if (!this.manifest.parts.some(({ name }) => name === part)) return null
    const { promise, resolve } = deferred<void>()
    return this.loadFile(part, { position, length }, resolve) ? promise : null
  }

  /** Reads up to `length` bytes. Part names come from peers, so an unknown one throws NO_SUCH_TRANSFER. */
  read(part: string, position: number, length: number): Bytes {
    assert(!this.released, `snapshot ${this.manifest.id} is read after it was released`)
    const known = this.manifest.parts.find(({ name }) => name === part)
    if (known === undefined)
      throw new RoundhouseError('NO_SUCH_TRANSFER', { id: `${this.manifest.id}/${part}` })
    let file = this.files.get(part)
    if (file === undefined) {
      file = openSync(join(this.directory, part), 'r')
      this.files.set(part, file)
    }
    const bytes = disposable(Buffer.allocUnsafeSlow(Math.max(0, Math.min(length, known.bytes - position))))
    let filled = 0
    while (filled < bytes.length) {
      const got = readSync(file, bytes, filled, bytes.length - filled, position + filled)
      if (got === 0)
        throw new RoundhouseError('CORRUPT', {
          where: `snapshot part ${part}`,
          what: 'the file is truncated',
        })
      filled += got
    }
    // Parts are read sequentially, so close each one at its end.
    if (position + filled >= known.bytes) {
      closeSync(file)
      this.files.delete(part)
    }
    return bytes
  }

  release(): void {
    if (this.released) return
    this.released = true
    for (const file of this.files.values()) closeSync(file)
    this.files.clear()
    this.remove()
  }
}
