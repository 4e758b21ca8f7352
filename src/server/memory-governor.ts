/**
 * Keeps garbage within the memory limit, and returns the memory of a burst when the node is idle. memory-plan.ts bounds the
 * live data, but V8 and the C allocator size themselves by the machine and keep what they have been given.
 *
 * A forced collection makes V8 discard the optimized code of the hottest functions, because their short-lived objects have
 * no instance between two turns. `collectNow` and `purge` are therefore last resorts.
 */
import type { Clock } from '../base/lib/clock.ts'
import type { Logger } from '../base/lib/logger.ts'
import type { MemoryPlan } from './memory-plan.ts'

/** The process's memory. */
export interface ProcessMemory {
  /** Resident memory that is not backed by a file, so the kernel cannot reclaim it. */
  privateBytes(): number
  youngGenerationBytes(): number
  /** What the young generation holds now, including garbage. */
  youngObjectBytes(): number
  cpuMs(): number
  allowYoungGenerationGrowth(isAllowed: boolean): void
  /** Collects the young generation. It blocks for as long as it takes to copy the live objects. */
  collectYoung(): void
  /** Runs a full collection in small steps and returns free pages to the system. It keeps optimized code. */
  collect(): Promise<void>
  /** Does the same and also shrinks the young generation. */
  shrink(): Promise<void>
  /** Like `collect`, but it blocks and discards optimized code. */
  collectNow(): void
  /** Returns every free page of the heap. It discards optimized code, and takes several times as long as a collection. */
  purge(): void
  /** From Node.js 22, V8 keeps the heap's free pages for reuse, and only `purge` returns them. */
  readonly holdsFreedPages: boolean
}

export const governorLimits = {
  /** The interval between checks, with and without a limit. */
  limitedCheckMs: 50,
  idleCheckMs: 5_000,
  /** Fractions of the limit: above the first, garbage is collected. If memory stays above the second, callers slow down. */
  collectAbove: 0.72,
  throttleAbove: 0.8,
  /**
   * A blocking collection of a large heap can outlast an election timeout. It therefore also waits until less than this is free,
   * or this fraction of the limit if that is more.
   */
  reserveBytes: 96 * 1024 * 1024,
  reserveShare: 1 / 16,
  /** Discarded script memory is collected once it exceeds this fraction of the limit. */
  scriptGarbageAbove: 1 / 16,
  /** During long work, the young generation is collected at this size, which is checked this often. */
  youngObjectBytesMax: 12 * 1024 * 1024,
  youngCheckMs: 10,
  /** Periodic collections take at most this fraction of the time. */
  collectingShare: 0.2,
  /** A check that is this late follows a stall, and leaves a blocking collection to the next check. */
  lateMs: 200,
  /** A node that uses less than this fraction of a core is idle. */
  idleCpuShare: 0.1,
  /** An idle node shrinks if it is this much larger than at rest. The interval doubles with each attempt. */
  burstBytes: 32 * 1024 * 1024,
  shrinkIntervalMs: 20_000,
  /** Pages that V8 holds are purged after this long without load, or this long above `collectAbove`. */
  idlePurgeMs: 120_000,
  limitedPurgeMs: 30_000,
  /** After this long under pressure, the node is no longer healthy. */
  lastingMs: 60_000,
  warningIntervalMs: 60_000,
} as const

export class MemoryGovernor {
  /** True while memory stays near the limit even after a collection. */
  isUnderPressure = false
  /** When the memory was last found below the level that slows clients. */
  private unpressedMs = Number.POSITIVE_INFINITY
  private readonly plan: MemoryPlan
  private readonly memory: ProcessMemory
  private readonly clock: Clock
  private readonly log: Logger
  private nextCollectionMs = 0
  /** Incremental collections follow each other at once while callers slow down. They never delay a blocking one. */
  private nextIncrementalMs = 0
  private isCollecting = false
  /** The last time that memory was below `collectAbove`, or was purged. */
  private relievedMs: number
  /** The last time that the node was not idle. Infinity once it has been purged since. */
  private activeMs: number
  private nextWarningMs = 0
  private nextYoungCheckMs = 0
  private checkedMs: number
  private wasPostponed = false
  private scriptGarbageBytes = 0
  /** The private memory at the start, and then the lowest that was seen. */
  private restingBytes: number
  private nextShrinkMs = 0
  private shrinks = 0
  private lastIdleCheck: { readonly atMs: number; readonly cpuMs: number }

  constructor(plan: MemoryPlan, memory: ProcessMemory, clock: Clock, log: Logger) {
    this.plan = plan
    this.memory = memory
    this.clock = clock
    this.log = log
    this.restingBytes = memory.privateBytes()
    this.relievedMs = this.activeMs = this.checkedMs = clock.now()
    this.lastIdleCheck = { atMs: clock.now(), cpuMs: memory.cpuMs() }
    this.check()
  }

  /**
   * Notes memory that a script has left behind. The next periodic check would be too late, because several scripts can run
   * in one turn and each can take a quarter of the smallest limit.
   */
  noteScriptGarbage(bytes: number): void {
    this.scriptGarbageBytes += bytes
    if (this.scriptGarbageBytes <= governorLimits.scriptGarbageAbove * this.plan.limitBytes) return
    this.scriptGarbageBytes = 0
    this.memory.collectNow()
  }

  /**
   * A large call keeps most of what it allocates. If V8 waited until the young generation is full, copying all of that would
   * stop the thread for a tenth of a second.
   */
  noteLongWork(): void {
    const { memory } = this
    const nowMs = this.clock.now()
    if (nowMs < this.nextYoungCheckMs) return
    this.nextYoungCheckMs = nowMs + governorLimits.youngCheckMs
    if (memory.youngObjectBytes() > governorLimits.youngObjectBytesMax) memory.collectYoung()
  }

  private check(): void {
    const { limitedCheckMs, idleCheckMs } = governorLimits
    const isLimited = Number.isFinite(this.plan.limitBytes)
    if (isLimited) this.enforceLimit()
    if (this.clock.now() - this.lastIdleCheck.atMs >= idleCheckMs / 2) this.shrinkIfIdle()
    this.checkedMs = this.clock.now()
    this.clock.after(isLimited ? limitedCheckMs : idleCheckMs, () => this.check())
  }

  /** A clause for the status once clients have been slowed for long, and otherwise null. */
  get failure(): string | null {
    const isLasting = this.isUnderPressure && this.clock.now() - this.unpressedMs > governorLimits.lastingMs
    return isLasting ? 'stays near its memory limit (--memory), and slows its clients down' : null
  }

  private enforceLimit(): void {
    const { memory, clock, plan } = this
    const { collectAbove, throttleAbove, warningIntervalMs } = governorLimits
    const youngBytes = memory.youngGenerationBytes()
    // It grows by doubling.
    memory.allowYoungGenerationGrowth(2 * youngBytes <= plan.youngGenerationBytes)
    const startMs = clock.now()
    // Heartbeats must go out between two stalls, which together could exceed the election timeout.
    this.wasPostponed = !this.wasPostponed && startMs - this.checkedMs > governorLimits.lateMs
    if (memory.privateBytes() <= collectAbove * plan.limitBytes) this.relievedMs = startMs
    else if (startMs >= this.nextCollectionMs && !this.wasPostponed) this.collect(youngBytes)
    const bytes = memory.privateBytes()
    this.isUnderPressure = bytes > throttleAbove * plan.limitBytes
    if (!this.isUnderPressure || startMs < this.unpressedMs) this.unpressedMs = startMs
    if (!this.isUnderPressure || startMs < this.nextWarningMs) return
    this.nextWarningMs = startMs + warningIntervalMs
    this.log.warn('memory is near its limit, so clients are slowed down; consider raising --memory', {
      private_bytes: bytes,
      limit_bytes: plan.limitBytes,
    })
  }

  private collect(youngBytes: number): void {
    const { memory, clock, plan } = this
    const { throttleAbove, reserveBytes, reserveShare, collectingShare, limitedPurgeMs } = governorLimits
    const startMs = clock.now()
    const nextMs = () => startMs + (clock.now() - startMs) / collectingShare
    const isHeld = memory.holdsFreedPages && startMs - this.relievedMs >= limitedPurgeMs
    const isShort = memory.privateBytes() > throttleAbove * plan.limitBytes
    const isInReserve =
      plan.limitBytes - memory.privateBytes() < Math.max(reserveBytes, reserveShare * plan.limitBytes)
    // The young generation can outgrow its size between two checks.
    if (isHeld || youngBytes > plan.youngGenerationBytes) {
      this.relievedMs = startMs
      memory.purge()
    } else if (isShort && isInReserve) {
      memory.collectNow()
      this.nextCollectionMs = nextMs()
    } else if (!this.isCollecting && (isShort || startMs >= this.nextIncrementalMs)) {
      this.isCollecting = true
      void memory.collect().then(() => {
        this.isCollecting = false
        this.nextIncrementalMs = nextMs()
      })
    }
  }

  private shrinkIfIdle(): void {
    const { memory, lastIdleCheck: last } = this
    const now = { atMs: this.clock.now(), cpuMs: memory.cpuMs() }
    this.lastIdleCheck = now
    const bytes = memory.privateBytes()
    this.restingBytes = Math.min(this.restingBytes, bytes)
    const isIdle = now.cpuMs - last.cpuMs < governorLimits.idleCpuShare * (now.atMs - last.atMs)
    if (!isIdle) {
      this.shrinks = 0
      this.nextShrinkMs = 0
      this.activeMs = now.atMs
    }
    if (!isIdle || bytes < this.restingBytes + governorLimits.burstBytes) return
    if (memory.holdsFreedPages && now.atMs - this.activeMs >= governorLimits.idlePurgeMs) {
      this.activeMs = Number.POSITIVE_INFINITY
      memory.purge()
    }
    if (now.atMs < this.nextShrinkMs) return
    void memory.shrink()
    // Checkpoints free more during the first half minute. After that, what is left is live, so attempts become rare.
    this.nextShrinkMs = now.atMs + governorLimits.shrinkIntervalMs * 2 ** this.shrinks++
  }
}
