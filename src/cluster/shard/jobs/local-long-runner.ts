import { isError, RoundhouseError } from '../../../base/errors.ts'
import type { CommandTable } from '../../../core/commands/command.ts'
import { runLongJob } from '../../../core/commands/effects/long-job.ts'
import type { LongRunner } from './long-runner.ts'

const localLimits = { steps: 100_000_000, memoryBytes: 64 * 1024 * 1024 } as const

/** Runs long jobs on the calling thread, for a host without threads. Its limit counts steps, so a run is repeatable. */
export function localLongRunner(table: CommandTable, schedule: (run: () => void) => void): LongRunner {
  return {
    start({ rows, job, whenReady = start => start(), checkRows }, done) {
      let isCanceled = false
      let spent = 0
      const supervisor = {
        check(steps: number) {
          spent += steps
          if (spent > localLimits.steps) throw new RoundhouseError('SCRIPT_LIMIT', { limit: 'steps' })
        },
        reserve(bytes: number) {
          if (bytes > localLimits.memoryBytes) throw new RoundhouseError('SCRIPT_LIMIT', { limit: 'memory' })
        },
      }
      const run = () => {
        try {
          return runLongJob(rows, table, job, supervisor)
        } catch (error) {
          if (!isError(error)) throw error
          return error
        }
      }
      const start = () => isCanceled || done(checkRows?.() ?? run())
      schedule(() => isCanceled || whenReady(start))
      return () => {
        isCanceled = true
      }
    },
  }
}
