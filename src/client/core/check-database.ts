import { pause } from '../../base/lib/clock.ts'
import { rejectionOf } from './call.ts'
import { CallError } from './call-error.ts'
import type { Engine } from './engine.ts'
import type { Deadline } from './pending-call.ts'

/** A new cluster reaches its feature level shortly after it starts. */
const levelWait = { msMax: 3_000, pauseMs: 100 }

/**
 * Resolves when it is certain that every node honors the engine's database. A node of an earlier release would silently use
 * database 0 instead. Rejects with CallError, whose code is LEVEL_TOO_LOW if the cluster has such a node.
 */
export async function checkDatabase(engine: Engine, { timeoutMs, signal }: Deadline): Promise<void> {
  if (engine.database === undefined) return
  const untilMs = performance.now() + Math.min(timeoutMs, levelWait.msMax)
  const call = { command: 'DATABASE.CHECK', args: [], keys: [], timeoutMs, signal }
  for (;;) {
    try {
      await engine.execute({ ...call, access: 'read', isStale: false, isOrdered: false })
      return
    } catch (error) {
      if (!(error instanceof CallError)) throw error
      if (error.code === 'UNKNOWN_COMMAND')
        throw rejectionOf(
          '',
          'LEVEL_TOO_LOW',
          `database ${engine.database} needs a newer release: upgrade all nodes`,
        )
      if (error.code !== 'LEVEL_TOO_LOW' || performance.now() >= untilMs) throw error
    }
    await pause(levelWait.pauseMs, signal ?? new AbortController().signal)
  }
}
