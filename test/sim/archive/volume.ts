/** The storage of an archive, which all processes share. It can be slow, hang, fill up, lose a response, and store an object late. */

import type { ObjectStore } from '../../../src/backup/objects/ports.ts'
import { Storage } from '../../../src/backup/objects/storage.ts'
import type { Prng } from '../../../src/base/lib/prng.ts'
import { injected, MemoryStore } from '../../backup/objects/memory-store.ts'
import type { ProcessClock, World } from '../world.ts'

const faultMsMax = 5_000
/** The share of uploads that time out between the first fault and `heal`, if the storage stores late. */
const timeoutRate = 0.2

export class Volume {
  private readonly world: World
  private readonly random: Prng
  private readonly store = new MemoryStore()
  private readonly storesLate: boolean
  /** By name: the last request to create it that has timed out and has not arrived yet. */
  private readonly inTransit = new Map<string, () => Promise<boolean>>()
  private delayMs = 2
  private hungUntilMs = 0
  private fullUntilMs = 0
  private flakyUntilMs = 0
  private timesOut = false

  constructor(world: World, random: Prng, storesLate: boolean) {
    this.world = world
    this.storesLate = storesLate
    this.random = random
  }

  /** Injects one random fault. */
  fail(): void {
    const { random } = this
    const untilMs = this.world.nowMs + random.next() * faultMsMax
    const draw = random.next()
    this.timesOut = this.storesLate
    if (draw < 0.25) this.hungUntilMs = untilMs
    else if (draw < 0.5) this.fullUntilMs = untilMs
    else if (draw < 0.75) this.delayMs = random.next() * 300
    else this.flakyUntilMs = untilMs
  }

  hangUntil(untilMs: number): void {
    this.hungUntilMs = untilMs
  }

  heal(): void {
    this.delayMs = 2
    this.timesOut = false
    this.hungUntilMs = this.fullUntilMs = this.flakyUntilMs = 0
  }

  /** The objects as they are now. */
  copy(): Storage {
    return new Storage(this.store.copy())
  }

  /** A request that has timed out can still arrive, also after its process has ended. */
  private delayRequest(name: string, create: () => Promise<boolean>): void {
    let result: Promise<boolean> | undefined
    const arrive = () => {
      if (this.inTransit.get(name) === arrive) this.inTransit.delete(name)
      result ??= create()
      return result
    }
    this.inTransit.set(name, arrive)
    this.world.at(this.random.next() * faultMsMax, () => void arrive())
  }

  /** The operations of one process, which end with it. */
  mount(clock: ProcessClock): ObjectStore {
    const { store, world, random } = this
    const isFlaky = () => world.nowMs < this.flakyUntilMs && random.next() < 0.25
    const delay = async () => {
      do
        await new Promise<void>(resolve =>
          clock.soon(Math.max(0, this.hungUntilMs - world.nowMs) + 2 * this.delayMs * random.next(), resolve),
        )
      while (world.nowMs < this.hungUntilMs)
    }
    const later = async <Result>(run: () => Promise<Result>): Promise<Result> => {
      await delay()
      if (isFlaky()) throw injected('EIO')
      const result = await run()
      if (isFlaky()) throw injected('ECONNRESET')
      return result
    }
    return {
      path: store.path,
      isRemote: false,
      create: async (name, fill) => {
        const chunks: Buffer[] = []
        await fill(async bytes => void chunks.push(Buffer.from(bytes)))
        const create = () => store.create(name, write => write(Buffer.concat(chunks)))
        const isCreated = await later(async () => {
          if (world.nowMs >= this.fullUntilMs && !(this.timesOut && random.next() < timeoutRate)) {
            // The worst moment for a late request: the writer has seen that the name is free.
            if (this.inTransit.has(name) && random.next() < 0.5) await this.inTransit.get(name)!()
            return await create()
          }
          if (this.storesLate) this.delayRequest(name, create)
          throw injected(this.storesLate ? 'ETIMEDOUT' : 'ENOSPC')
        })
        await delay()
        return isCreated
      },
      read: (name, position, length) => later(() => store.read(name, position, length)),
      list: folder => later(() => store.list(folder)),
      remove: names => later(() => store.remove(names)),
    }
  }
}
