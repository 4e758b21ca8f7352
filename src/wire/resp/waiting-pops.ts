/**
 * Pops that wait until there is something: BLPOP and its like. Nothing that waits is replicated. A watch of the key wakes its
 * line, the line reads how much is there and lets so many take their element by an ordinary pop, the first that came first.
 * Lines of different nodes are independent: between them, the fastest pop wins.
 */
import type { RedisValue } from '../../commands/redis/reply.ts'
import { hasCode } from '../../errors.ts'
import { type Bytes, toLatin1 } from '../../lib/bytes.ts'
import { type Clock, sleep } from '../../lib/clock.ts'
import { plainCall, type Service } from '../../node/ports.ts'
import type { OpenWatch } from '../../node/watch/ports.ts'

export interface WaitingPop {
  /** The command that tells how many elements a key has. */
  readonly measure: 'LLEN' | 'ZCARD'
  readonly keys: readonly Bytes[]
  /**
   * Whether a pop could give something: one that gives nothing would be an entry of the log all the same. Rejects where
   * the first key that is there has another type.
   */
  readonly isThere: () => Promise<boolean>
  /** null: there was nothing. */
  readonly pop: () => Promise<RedisValue | null>
}

/** Without anybody in its line a watch stays for so long: who took an element often comes back for the next. */
const idleMsMax = 5_000
const watchBytesMax = 64 * 1024
/** Where no watch can be had, or a shard has no leader, the line looks again. */
const retryMs = 200

export class WaitingPops {
  readonly service: Service
  readonly clock: Clock
  readonly timeoutMs: number
  private readonly lines = new Map<string, Line>()

  constructor(service: Service, clock: Clock, timeoutMs: number) {
    this.service = service
    this.clock = clock
    this.timeoutMs = timeoutMs
  }

  /** null: nothing came within `waitMs` (0: there is no end to it), or `signal` aborted. */
  async take(pop: WaitingPop, waitMs: number, signal: AbortSignal): Promise<RedisValue | null> {
    const places = pop.keys.map(key => `${pop.measure} ${toLatin1(key)}`)
    const isThere = await pop.isThere()
    // Others have waited for longer where there is a line.
    const isFirst = !places.some(place => this.lines.get(place)?.isWaitedFor)
    const found = isThere && isFirst ? await pop.pop() : null
    if (found !== null || signal.aborted) return found
    return new Promise((resolve, reject) => {
      const waiter = new Waiter(pop, (result, error) => {
        cancelTimer()
        signal.removeEventListener('abort', end)
        for (const line of lines) line.waiters.delete(waiter)
        if (error === null) resolve(result)
        else reject(error)
      })
      const end = () => waiter.end()
      const cancelTimer = waitMs > 0 ? this.clock.after(waitMs, end) : () => {}
      signal.addEventListener('abort', end, { once: true })
      const lines = pop.keys.map((key, i) => this.lineOf(places[i]!, key, pop.measure))
      for (const line of lines) line.join(waiter)
    })
  }

  private lineOf(place: string, key: Bytes, measure: WaitingPop['measure']): Line {
    const line = this.lines.get(place) ?? new Line(this, key, measure, () => this.lines.delete(place))
    this.lines.set(place, line)
    return line
  }
}

class Waiter {
  private readonly request: WaitingPop
  private readonly settle: (result: RedisValue | null, error: Error | null) => void
  private attempt: Promise<void> | null = null
  private isOver = false

  constructor(request: WaitingPop, settle: Waiter['settle']) {
    this.request = request
    this.settle = settle
  }

  /** Two lines may call it at once: one element is enough. */
  tryPop(): Promise<void> {
    this.attempt ??= this.request.pop().then(
      result => this.tried(result, null),
      (error: Error) => this.tried(null, error),
    )
    return this.attempt
  }

  /** A pop that is under way may have its element already: that one is waited for. */
  end(): void {
    this.isOver = true
    if (this.attempt === null) this.settle(null, null)
  }

  private tried(result: RedisValue | null, error: Error | null): void {
    this.attempt = null
    if (result !== null || error !== null || this.isOver) this.settle(result, error)
  }
}

/** The clients that wait for one key. It stays as long as there are any, and a little longer. */
class Line {
  readonly waiters = new Set<Waiter>()
  private readonly home: WaitingPops
  private readonly key: Bytes
  private readonly measure: WaitingPop['measure']
  private readonly onEmpty: () => void
  private lastWaitedMs = 0
  private isServing = false
  private isDue = false

  constructor(home: WaitingPops, key: Bytes, measure: WaitingPop['measure'], onEmpty: () => void) {
    this.home = home
    this.key = key
    this.measure = measure
    this.onEmpty = onEmpty
    void this.run()
  }

  get isWaitedFor(): boolean {
    return this.waiters.size > 0
  }

  join(waiter: Waiter): void {
    this.waiters.add(waiter)
    void this.serve()
  }

  private async run(): Promise<void> {
    const { service, clock } = this.home
    // The first one joins in this turn.
    await Promise.resolve()
    while (this.isNeeded()) {
      let watch: OpenWatch | null = null
      try {
        watch = await service.watches.open({ key: this.key, prefix: null, from: null })
        // The watch does not report what came before it was open.
        await this.serve()
        while (this.isNeeded()) {
          const { kind } = await watch.next(watchBytesMax, idleMsMax)
          if (kind === 'changes') await this.serve()
        }
      } catch {
        await sleep(clock, retryMs)
        await this.serve()
      } finally {
        watch?.close()
      }
    }
    // In this turn: nobody joins a line that has ended.
    this.onEmpty()
  }

  private isNeeded(): boolean {
    const nowMs = this.home.clock.now()
    if (this.isWaitedFor) this.lastWaitedMs = nowMs
    return nowMs - this.lastWaitedMs < idleMsMax
  }

  /** Until there is nothing for anybody. */
  private async serve(): Promise<void> {
    this.isDue = true
    if (this.isServing) return
    this.isServing = true
    while (this.isDue) {
      this.isDue = false
      for (let left = await this.count(); left > 0 && this.isWaitedFor; left = await this.count())
        await Promise.all([...this.waiters].slice(0, left).map(waiter => waiter.tryPop()))
    }
    this.isServing = false
  }

  /** Elements that are there now; 0 for a key of another type, which nobody here waits for. */
  private async count(): Promise<number> {
    if (!this.isWaitedFor) return 0
    try {
      const call = plainCall(this.measure, [this.key], this.home.timeoutMs)
      const { reply } = await this.home.service.execute(call)
      return reply.kind === 'count' ? Number(reply.count) : 0
    } catch (error) {
      const isOther = hasCode(error, 'WRONG_TYPE')
      // Its shard has no leader now, or the node stops.
      if (!isOther) void this.home.clock.after(retryMs, () => void this.serve())
      return 0
    }
  }
}
