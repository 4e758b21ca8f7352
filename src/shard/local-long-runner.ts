import type { CommandTable } from '../commands/command.ts'
import { runJob } from '../commands/effects/runner.ts'
import { isError, RoundhouseError } from '../errors.ts'
import type { LongRunner } from './ports.ts'

const localLimits = { steps: 100_000_000, memoryBytes: 64 * 1024 * 1024 } as const

/** Runs long writes on the calling thread, for a host without threads. Its limit counts steps, so a run is repeatable. */
export function localLongRunner(table: CommandTable, schedule: (run: () => void) => void): LongRunner {
  return {
    start({ rows, job }, done) {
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
          return runJob(rows, table, job, supervisor)
        } catch (error) {
          if (!isError(error)) throw error
          return error
        }
      }
      schedule(() => {
        if (!isCanceled) done(run())
      })
      return () => {
        isCanceled = true
      }
    },
  }
}
