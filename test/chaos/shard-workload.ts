import { shardOfSlot, slotOf } from '../../src/base/api/slot.ts'
import type { WorkloadOptions } from '../../src/tools/bench/verify/ports.ts'
import { Workload } from '../../src/tools/bench/verify/workload.ts'

/** The workload of `bench --verify`, which also tracks when each shard acknowledges writes. */
export class ShardWorkload extends Workload {
  /** The time of each shard's last acknowledged write, on the `now` clock. */
  readonly acknowledgedMs: Float64Array
  /** The longest time without an acknowledged write in one shard. It assumes writes to every shard. */
  readonly worstGap = { ms: 0, shard: 0 }

  constructor({ shardCount, ...options }: WorkloadOptions & { readonly shardCount: number }) {
    super(options)
    this.acknowledgedMs = new Float64Array(shardCount).fill(options.now())
  }

  override start(): void {
    this.acknowledgedMs.fill(this.settings.now())
    super.start()
  }

  override async stop(): Promise<void> {
    await super.stop()
    for (const shard of this.acknowledgedMs.keys()) this.noteShardGap(shard)
  }

  override acknowledged(key: string): void {
    super.acknowledged(key)
    const shard = this.shardOf(key)
    this.noteShardGap(shard)
    this.acknowledgedMs[shard] = this.settings.now()
  }

  /** Writes one key in the given shard, without recording it in the history. */
  async probe(shard: number): Promise<void> {
    for (let number = 0; ; number++) {
      const key = `${this.settings.prefix}probe:${number}`
      if (this.shardOf(key) !== shard) continue
      const result = await this.caller().write('SET', key, [String(number)], { totalMs: 0 })
      if (result.kind === 'reply') this.acknowledged(key)
      return
    }
  }

  private noteShardGap(shard: number): void {
    const ms = this.settings.now() - this.acknowledgedMs[shard]!
    if (ms > this.worstGap.ms) Object.assign(this.worstGap, { ms, shard })
  }

  private shardOf(key: string): number {
    return shardOfSlot(slotOf(Buffer.from(key)), this.acknowledgedMs.length)
  }
}
