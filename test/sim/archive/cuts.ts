/** Chooses where one log of an archive ends early (roll-checks.ts). Skewed clocks alone move an end by a few entries only. */
import { readBlocks } from '../../../src/backup/archive/format.ts'
import type { Range } from '../../../src/backup/archive/ranges.ts'
import type { Storage } from '../../../src/backup/objects/storage.ts'
import type { Prng } from '../../../src/base/lib/prng.ts'
import { entriesOf, inherited } from '../../../src/cluster/shard/archive/excerpts.ts'
import {
  decodeEntry,
  isEffectsEntry,
  isImageEntry,
  type Operation,
} from '../../../src/core/commands/machine/envelope.ts'
import { finish, prepare } from '../../../src/core/commands/transactions/commands.ts'
import { decodeFinish, decodePrepare } from '../../../src/core/commands/transactions/messages.ts'
import { pieceSteps } from '../../../src/core/keyspace/transactions/rows.ts'
import type { Entry } from '../../../src/core/raft/types.ts'
import type { Backup, Cut } from './roll-checks.ts'

/**
 * Returns a cut in front of a random entry that finishes a committed transaction, and one in front of a log's last. No later
 * COMMIT waits for the second, so the primary shard gets as far as the removal of the outcome. Three more are in front of a
 * participant's piece of a parallel commit, of a FINISH that records its outcome, and of a piece that awaits a COMMIT.
 */
export async function cutsOf(storage: Storage, { files, base }: Range<Backup>, random: Prng): Promise<Cut[]> {
  const found = kinds.map((): Cut[] => [])
  for (const file of files)
    for await (const { excerpts } of readBlocks(storage, file))
      for (const excerpt of excerpts)
        for (const entry of entriesOf(excerpt)) {
          const logCount = file.header.positions.length
          const operations =
            entry.index > inherited(base.positions, logCount)[excerpt.log]!.index ? operationsOf(entry) : []
          for (const [i, isOfKind] of kinds.entries())
            if (operations.some(isOfKind))
              found[i]!.push({ log: excerpt.log, logCount, index: entry.index - 1 })
        }
  const [any, ...others] = found.flatMap(cuts => (cuts.length === 0 ? [] : cuts[random.below(cuts.length)]!))
  return any === undefined
    ? []
    : [
        any,
        found[0]!.findLast(({ log, logCount }) => log === any.log && logCount === any.logCount) ?? any,
        ...others,
      ]
}

const kinds: readonly ((operation: Operation) => boolean)[] = [
  ({ command, args }) => command === finish.name && decodeFinish(args).verdict === 'commit',
  ({ command, args }) => {
    const request = command === prepare.name ? decodePrepare(args) : null
    return request?.step === pieceSteps.parallel && request.shards!.length === 0
  },
  ({ command, args }) => command === finish.name && decodeFinish(args).participants !== undefined,
  ({ command, args }) => command === prepare.name && decodePrepare(args).step === pieceSteps.piece,
]

function operationsOf({ kind, data }: Entry): Operation[] {
  if (kind !== 'normal' || data.length === 0 || isEffectsEntry(data) || isImageEntry(data)) return []
  return decodeEntry(data).flatMap(({ operations }) => operations)
}
