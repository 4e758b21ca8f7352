/**
 * A watch sees a transaction as one change of each key. The calls of a pipeline are not meant as one, so their batch is *stepwise*:
 * each call is a *step,* whose changes are recorded separately and have their own revision (machine/key-events.ts). That needs the
 * commands themselves in the log. A batch that one leader computes has only its final rows there, and so must not write a key twice.
 */
import { RoundhouseError } from '../../../base/errors.ts'
import { featureLevels } from '../../../base/feature-levels.ts'
import { toLatin1 } from '../../../base/lib/bytes.ts'
import { type CommandTable, write } from '../command.ts'
import type { Operation } from '../machine/envelope.ts'
import { readOnly } from '../rights.ts'
import { nil } from '../shared/replies.ts'
import { keysOf } from '../shared/scatter.ts'

export const stepwise = write({
  name: 'KEY.STEPWISE',
  summary: 'As the last command of a batch, makes watches see the changes of each command separately',
  usage: 'key',
  since: featureLevels.stepwiseChanges,
  rights: readOnly,
  isGuard: true,
  frees: true,
  // The session then stores all replies of the batch, which its commands would not lose alone either.
  takes: true,
  run: () => nil,
})

export const isStepwise = (operations: readonly Operation[]): boolean =>
  operations.at(-1)?.command === stepwise.name

/** Its kind tells a client that nothing was evaluated, and that it should divide the batch. */
export const notStepwise = (): RoundhouseError =>
  new RoundhouseError('OVERLOADED', { what: 'writes of one key in this batch', max: 1 })

export function writesKeyTwice(operations: readonly Operation[], table: CommandTable): boolean {
  const written = new Set<string>()
  for (const { command: name, args } of operations) {
    const command = table.get(name)
    if (command?.access !== 'write' || command.isGuard === true) continue
    const keys = keysOf(command, args).map(key => toLatin1(key))
    if (keys.some(key => written.has(key))) return true
    for (const key of keys) written.add(key)
  }
  return false
}
