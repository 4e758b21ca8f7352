/** Simulated script threads. A long run takes no simulated time, unless a workload or a scenario has asked for that. */

import { localLongRunner } from '../../src/cluster/shard/jobs/local-long-runner.ts'
import type { LongRunner } from '../../src/cluster/shard/jobs/long-runner.ts'
import type { CommandTable } from '../../src/core/commands/command.ts'
import { shortRunLimits } from '../../src/core/commands/scripts/supervision.ts'
import type { ProcessClock } from './world.ts'

/** Returns a script that starts with more steps than the main thread allows. */
export const longScript = (body: string) => `for i = 1, ${1.2 * shortRunLimits.steps} do end ${body}`

export class LongRuns {
  private readonly durationsMs = new Map<number, number[]>()
  private hasEnded = false

  /** Gives a duration to the next long run of the shard that has none yet, at whichever node. */
  prolongNext(shard: number, ms: number): void {
    if (!this.hasEnded) this.durationsMs.set(shard, [...(this.durationsMs.get(shard) ?? []), ms])
  }

  /** Called when the faults heal. */
  end(): void {
    this.hasEnded = true
    this.durationsMs.clear()
  }

  runnerOf(clock: ProcessClock, table: CommandTable): LongRunner {
    return {
      start: (run, done) => {
        const ms = this.durationsMs.get(run.group)?.shift() ?? 0
        return localLongRunner(table, work => clock.soon(ms, work)).start(run, done)
      },
    }
  }
}
