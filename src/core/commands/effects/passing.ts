/** The entries that may come between a job's run and its effects without outdating them (shard/replica/phases.ts). */
import type { Envelope } from '../machine/envelope.ts'
import { verify } from '../server/verify.ts'
import { decide, resolve } from '../transactions/commands.ts'

/** How many may pass one long job. Each takes a revision. At ten per second, they last longer than any script. */
export const passedMax = 61_440

/** Whether the write changes no row that a job reads, apart from the log clock. */
export function mayPass({ operations }: Pick<Envelope, 'operations'>): boolean {
  const name = operations.length === 1 ? operations[0]!.command : null
  return name === verify.name || name === resolve.name || name === decide.name
}
