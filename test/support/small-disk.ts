/**
 * A file system of a few megabytes: a private tmpfs, if this process may mount one. Full-disk behavior can be observed
 * only on a disk that is really full, and tests must not fill a shared one.
 */
import { execFileSync, spawnSync } from 'node:child_process'
import { closeSync, mkdtempSync, openSync, rmSync, statfsSync, writeSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'

const mounted = new Set<SmallDisk>()
process.on('exit', () => {
  for (const disk of mounted) disk.remove()
})

export class SmallDisk {
  readonly path: string

  private constructor(path: string) {
    this.path = path
    mounted.add(this)
  }

  /** Returns null if this process may not mount. */
  static create(bytes: number, filesMax = 0): SmallDisk | null {
    if (process.platform !== 'linux' || process.getuid?.() !== 0) return null
    const path = mkdtempSync(join(tmpdir(), 'small-disk-'))
    const { status } = spawnSync('mount', [
      '-t',
      'tmpfs',
      '-o',
      `size=${bytes},nr_inodes=${filesMax}`,
      'tmpfs',
      path,
    ])
    if (status === 0) return new SmallDisk(path)
    rmSync(path, { recursive: true })
    return null
  }

  get freeBytes(): number {
    const { bavail, bsize } = statfsSync(this.path)
    return bavail * bsize
  }

  resize(bytes: number): void {
    execFileSync('mount', ['-o', `remount,size=${bytes}`, this.path])
  }

  private get ballast(): string {
    return join(this.path, 'ballast')
  }

  /** Fills the disk with an unrelated file, except for `leftBytes`. */
  fill(leftBytes = 0): void {
    const file = openSync(this.ballast, 'a')
    const chunk = new Uint8Array(256 * 1024)
    try {
      for (let left = this.freeBytes - leftBytes; left > 0; left = this.freeBytes - leftBytes) {
        if (writeSync(file, chunk, 0, Math.min(left, chunk.length)) === 0) break
      }
    } catch (error) {
      if ((error as NodeJS.ErrnoException).code !== 'ENOSPC') throw error
    } finally {
      closeSync(file)
    }
  }

  /** Frees the space that `fill` took. */
  empty(): void {
    rmSync(this.ballast, { force: true })
  }

  remove(): void {
    mounted.delete(this)
    spawnSync('umount', ['-l', this.path])
    rmSync(this.path, { recursive: true, force: true })
  }
}
