import { invalid } from '../../../base/errors.ts'
import { type Bytes, fromUtf8, quote, toUtf8 } from '../../../base/lib/bytes.ts'
import { isCount } from '../../../base/lib/shape.ts'
import { type CheckCursor, type CheckPage, checkPage, type Owner } from '../../keyspace/check.ts'
import { read } from '../command.ts'
import { amountOf } from '../shared/stream-arguments.ts'

export type { CheckCursor, CheckPage, Owner }

/** For `roundhouse verify`. The cursor and the reply are JSON. */
export const checkShard = read({
  name: 'SHARD.CHECK',
  summary: "Checks the next part of a shard's rows, and returns their owners and any damage",
  usage: 'shard [cursor]',
  keys: 'shard-by-shard',
  rights: { kind: 'cluster-admin' },
  mayBeAtomic: false,
  check([shard, cursor]) {
    amountOf(shard!, 'shard')
    cursorOf(cursor)
  },
  plan(args, { shardCount }) {
    const shard = amountOf(args[0]!, 'shard')
    if (shard >= shardCount) throw invalid(`shard ${shard}`, `0 to ${shardCount - 1}`)
    return { request: [{ shard, args }], next: ([reply]) => reply! }
  },
  run: ({ root }, [, cursor]) => ({
    kind: 'value',
    value: fromUtf8(JSON.stringify(checkPage(root, cursorOf(cursor)))),
  }),
})

/** The bound keeps row keys within the store's limit. */
const isName = (value: unknown) =>
  typeof value === 'string' && value.length <= 1_500 && !/[\u0100-\uffff]/.test(value)

/** Throws INVALID_ARGUMENT. */
function cursorOf(bytes: Bytes | undefined): CheckCursor {
  if (bytes === undefined) return { section: 0, name: '' }
  try {
    const cursor = JSON.parse(toUtf8(bytes)) as CheckCursor
    const { section, name, within = { tally: 0, from: '', found: 0, sum: 0 } } = cursor
    const isValid = [section, within.tally, within.sum].every(isCount) && Number.isSafeInteger(within.found)
    if (isValid && isName(name) && isName(within.from)) return cursor
  } catch {
    // It is not JSON, or not an object.
  }
  throw invalid(`cursor ${quote(bytes)}`, 'that of the previous reply')
}
