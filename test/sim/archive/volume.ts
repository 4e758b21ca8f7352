/** The storage of an archive, which all processes share. It can be slow, hang, fill up, and lose what was not synced. */
import type { ArchiveStorage } from '../../../src/archive/ports.ts'
import type { Bytes } from '../../../src/lib/bytes.ts'
import type { Prng } from '../../../src/lib/prng.ts'
import { MemoryStorage } from '../../archive/memory-storage.ts'
import type { ProcessClock, World } from '../world.ts'

const failure = (code: string) => Object.assign(new Error(`${code}: injected`), { code })
const faultMsMax = 5_000

export class Volume {
  private readonly world: World
  private readonly random: Prng
  private readonly storage = new MemoryStorage()
  /** The files whose end is not durable, and the length that is. */
  private readonly syncedBytes = new Map<string, number>()
  private readonly failsSyncs: boolean
  private delayMs = 2
  private hungUntilMs = 0
  private fullUntilMs = 0
  private powerLosses = 0

  constructor(world: World, random: Prng, failsSyncs: boolean) {
    this.world = world
    this.failsSyncs = failsSyncs
    this.random = random
  }

  /** Injects one random fault. */
  fail(): void {
    const { random } = this
    const untilMs = this.world.nowMs + random.next() * faultMsMax
    const draw = random.next()
    if (draw < 0.25) this.hungUntilMs = untilMs
    else if (draw < 0.5) this.fullUntilMs = untilMs
    else if (draw < 0.75) this.delayMs = random.next() * 300
    else {
      this.powerLosses++
      this.loseUnsynced(this.storage)
      this.syncedBytes.clear()
    }
  }

  heal(): void {
    this.delayMs = 2
    this.hungUntilMs = this.fullUntilMs = 0
  }

  /** What a power loss would leave now. */
  copy(): MemoryStorage {
    const copy = new MemoryStorage()
    for (const [name, bytes] of this.storage.files) copy.files.set(name, bytes)
    this.loseUnsynced(copy)
    return copy
  }

  get hasUnsynced(): boolean {
    return this.syncedBytes.size > 0
  }

  /** What the worst power loss would leave now. */
  durablePart(): MemoryStorage {
    const copy = new MemoryStorage()
    for (const [name, bytes] of this.storage.files)
      copy.files.set(name, bytes.subarray(0, this.syncedBytes.get(name)))
    return copy
  }

  /** An interrupted write ends early, or in zeroes. */
  private loseUnsynced({ files }: MemoryStorage): void {
    for (const [name, synced] of this.syncedBytes) {
      const bytes = files.get(name)!
      const kept = bytes.subarray(0, synced + this.random.below(bytes.length - synced + 1))
      files.set(name, this.random.next() < 0.5 ? kept : Buffer.concat([kept], bytes.length))
    }
  }

  /** The operations of one process, which end with it. The first one after a power loss fails. */
  mount(clock: ProcessClock): ArchiveStorage {
    const { storage, syncedBytes, world, random } = this
    let { powerLosses } = this
    const later = async <Result>(run: () => Promise<Result>): Promise<Result> => {
      do
        await new Promise<void>(resolve =>
          clock.soon(Math.max(0, this.hungUntilMs - world.nowMs) + 2 * this.delayMs * random.next(), resolve),
        )
      while (world.nowMs < this.hungUntilMs)
      if (powerLosses === this.powerLosses) return await run()
      powerLosses = this.powerLosses
      throw failure('EIO')
    }
    const write = async (name: string, position: number, chunks: readonly Bytes[]) => {
      const isFull = world.nowMs < this.fullUntilMs
      const bytes = Buffer.concat(chunks)
      const isPartial = isFull && !this.failsSyncs
      await storage.write(name, position, [isPartial ? bytes.subarray(0, random.below(bytes.length)) : bytes])
      syncedBytes.set(name, Math.min(position, syncedBytes.get(name) ?? position))
      if (isFull) throw failure('ENOSPC')
    }
    return {
      path: storage.path,
      compresses: false,
      list: () => later(() => storage.list()),
      size: name => later(() => storage.size(name)),
      read: (name, position, length) => later(() => storage.read(name, position, length)),
      write: async (name, position, chunks) => {
        await later(() => write(name, position, chunks))
        const lossesBefore = this.powerLosses
        await later(async () => {
          // The sync reports the loss of its own data, even if another operation has failed for that power loss already.
          if (this.powerLosses !== lossesBefore) throw failure('EIO')
          syncedBytes.delete(name)
        })
      },
      sync: name => later(() => storage.sync(name).then(() => void syncedBytes.delete(name))),
      rename: (from, to) =>
        later(async () => {
          await storage.rename(from, to)
          const synced = syncedBytes.get(from)
          syncedBytes.delete(from)
          if (synced === undefined) syncedBytes.delete(to)
          else syncedBytes.set(to, synced)
        }),
      remove: name => later(() => storage.remove(name).then(() => void syncedBytes.delete(name))),
    }
  }
}
