/** A page cache for simulations, in which most rows and records are missing and take a while to load. */
import type { Random } from '../../../src/base/lib/prng.ts'
import type { Extent, LoadFile } from '../../../src/base/system/page-cache.ts'
import type { BaseCache } from '../../../src/storage/state/pages/probed-rows.ts'

export interface SlowCacheOptions {
  readonly random: Random
  /** Runs `run` when a load has finished. */
  readonly schedule: (run: () => void) => void
  /** The number of pages that stay loaded. */
  readonly capacity: number
  /** The chance that the checks are switched off or on, per call. They start on. */
  readonly switchChance?: number
}

export class SlowCache implements BaseCache {
  readonly isAvailable = true
  private readonly options: SlowCacheOptions
  /** Oldest first. */
  private readonly pages = new Set<string>()
  private missing: string[] = []
  private isOn = true
  /** The number of pages in each load so far. */
  readonly loads: number[] = []

  constructor(options: SlowCacheOptions) {
    this.options = options
  }

  isCold(): boolean {
    const { random, switchChance = 0 } = this.options
    if (random.next() < (this.isOn ? switchChance : 4 * switchChance)) this.isOn = !this.isOn
    return this.isOn
  }

  hasRow(replica: number, key: string): boolean {
    const page = `${replica} ${key}`
    if (!this.pages.has(page) && !this.missing.includes(page)) this.missing.push(page)
    return this.pages.has(page)
  }

  hasRange(replica: number, from: string): boolean {
    return this.hasRow(replica, from)
  }

  readonly hasFile = (path: string, { position }: Extent): boolean =>
    this.hasRow(0, `${path} ${position >> 12}`)

  readonly loadFile: LoadFile = (path, extent, done) => !this.hasFile(path, extent) && this.load(done)

  evictAll(): void {
    this.pages.clear()
  }

  load(done: () => void): boolean {
    const { missing, pages } = this
    if (missing.length === 0) return false
    this.missing = []
    this.loads.push(missing.length)
    this.options.schedule(() => {
      for (const page of pages) if (pages.size >= this.options.capacity) pages.delete(page)
      for (const page of missing) pages.add(page)
      done()
    })
    return true
  }
}
