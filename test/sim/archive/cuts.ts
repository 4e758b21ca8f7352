/** Chooses where one log of an archive ends early (roll-checks.ts). Skewed clocks alone move an end by a few entries only. */
import { readBlocks } from '../../../src/backup/archive/format.ts'
import type { Range } from '../../../src/backup/archive/ranges.ts'
import type { Storage } from '../../../src/backup/objects/storage.ts'
import type { Prng } from '../../../src/base/lib/prng.ts'
import { entriesOf } from '../../../src/cluster/shard/archive/excerpts.ts'
import { decodeEntry, isEffectsEntry, isImageEntry } from '../../../src/core/commands/machine/envelope.ts'
import { finish } from '../../../src/core/commands/transactions/commands.ts'
import { decodeFinish } from '../../../src/core/commands/transactions/messages.ts'
import type { Entry } from '../../../src/core/raft/types.ts'
import type { Backup, Cut } from './roll-checks.ts'

/**
 * Returns a cut in front of a random entry that finishes a committed transaction, and one in front of a log's last. No later
 * COMMIT waits for the second, so the primary shard gets as far as the removal of the outcome.
 */
export async function cutsOf(storage: Storage, { files, base }: Range<Backup>, random: Prng): Promise<Cut[]> {
  const cuts: Cut[] = []
  for (const file of files)
    for await (const { excerpts } of readBlocks(storage, file))
      for (const excerpt of excerpts)
        for (const entry of entriesOf(excerpt))
          if (entry.index > base.positions[excerpt.log]!.index && isCommitting(entry))
            cuts.push({ log: excerpt.log, index: entry.index - 1 })
  if (cuts.length === 0) return []
  const any = cuts[random.below(cuts.length)]!
  return [any, cuts.findLast(({ log }) => log === any.log)!]
}

function isCommitting({ data }: Entry): boolean {
  if (data.length === 0 || isEffectsEntry(data) || isImageEntry(data)) return false
  return decodeEntry(data).some(({ operations }) =>
    operations.some(
      ({ command, args }) => command === finish.name && decodeFinish(args).verdict === 'commit',
    ),
  )
}
