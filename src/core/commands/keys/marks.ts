/**
 * The commands with which `import` avoids overwriting what a client has written. It marks the keys that it copies, every write
 * removes a key's mark, and it replaces or deletes only marked keys (`marked` in keyspace/types/whole-value.ts).
 */
import { invalid, RoundhouseError } from '../../../base/errors.ts'
import { featureLevels } from '../../../base/feature-levels.ts'
import { type Bytes, toLatin1 } from '../../../base/lib/bytes.ts'
import type { Keyspace } from '../../keyspace/keyspace.ts'
import { write } from '../command.ts'
import { readOnly } from '../rights.ts'
import { done } from '../shared/replies.ts'

/** Every replica marks the keys of a call without a pause. */
export const keysPerMark = 1_000

export const mark = write({
  name: 'KEY.MARK',
  summary: 'Marks each of up to 1,000 keys as a copy until it is next written; used by imports',
  usage: 'key [key …]',
  keys: 'all',
  since: featureLevels.markedCopies,
  check({ length }) {
    if (length > keysPerMark) throw invalid(`number of keys ${length}`, `at most ${keysPerMark}`)
  },
  gather: () => done,
  run(keyspace, keys) {
    for (const key of keys) if (keyspace.has(key)) keyspace.keys.mark(toLatin1(key))
    return done
  },
})

export const marked = write({
  name: 'KEY.MARKED',
  summary: 'Fails its whole entry unless a key has the mark of KEY.MARK, or is missing and XX is not given',
  usage: 'key [XX]',
  since: featureLevels.markedCopies,
  rights: readOnly,
  isGuard: true,
  frees: true,
  check([, option]) {
    if (option !== undefined && toLatin1(option).toUpperCase() !== 'XX') throw invalid('option', 'XX')
  },
  run(keyspace, [key, option]) {
    if (!isReplaceable(keyspace, key!, option !== undefined))
      throw new RoundhouseError('CONDITION_NOT_MET', { operation: 1, command: 'KEY.MARKED' })
    return done
  },
})

/** Whether an import may write the key. A client has deleted one that `mustExist` and is missing. */
export const isReplaceable = (keyspace: Keyspace, key: Bytes, mustExist: boolean) =>
  keyspace.has(key) ? keyspace.keys.isMarked(toLatin1(key)) : !mustExist
