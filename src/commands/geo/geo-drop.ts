import { assert } from '../../lib/assert.ts'
import { type Bytes, fromLatin1, toLatin1 } from '../../lib/bytes.ts'
import { type Plan, type Reply, write } from '../command.ts'
import { readElementCursor, scanEnd, writeElementCursor } from '../shared/cursor.ts'
import { integerBytes, revisionOf } from '../shared/integer.ts'
import { count } from '../shared/replies.ts'
import { checkNamespace } from './arguments.ts'

/** Things that one entry looks at. */
const thingsAtOnce = 2_000

/**
 * Goes through each shard in steps, so that other calls wait only briefly. What is saved after a shard's first step is new
 * and stays: the later steps carry that entry's index.
 */
export const geoDrop = write({
  name: 'GEO.DROP',
  summary: 'Forgets all things of a namespace; answers how many there were',
  usage: 'namespace',
  // Between nodes: behind which id to go on, and the index of the first step.
  arity: { min: 1, max: 3 },
  keys: 'shard-by-shard',
  since: 3,
  frees: true,
  mayBeAtomic: false,
  check([namespace, after, revision]) {
    checkNamespace(namespace!)
    if (after !== undefined) readElementCursor(after)
    if (revision !== undefined) revisionOf(revision)
  },
  plan([namespace], shardCount) {
    let dropped = 0
    const ask = (steps: readonly { readonly shard: number; readonly args: readonly Bytes[] }[]): Plan => ({
      ask: steps,
      next(replies): Plan | Reply {
        const left = steps.flatMap(({ shard }, i) => {
          const reply = replies[i]!
          assert(reply.kind === 'list' && reply.cursor !== undefined, 'a step says where the next begins')
          const [{ key, value } = {}] = reply.items
          dropped += revisionOf(key!)
          return toLatin1(reply.cursor) === '0' ? [] : [{ shard, args: [namespace!, reply.cursor, value!] }]
        })
        return left.length === 0 ? count(dropped) : ask(left)
      },
    })
    return ask(Array.from({ length: shardCount }, (_, shard) => ({ shard, args: [namespace!] })))
  },
  /** How many went, with the index of the first step. */
  run(keyspace, [namespace, after = scanEnd, first]) {
    const behind = readElementCursor(after)
    const revision = first === undefined ? keyspace.revision : revisionOf(first)
    const step = keyspace.places.drop(
      toLatin1(namespace!),
      behind === null ? null : toLatin1(behind),
      revision,
      thingsAtOnce,
    )
    return {
      kind: 'list',
      items: [{ key: integerBytes(step.dropped), value: integerBytes(revision) }],
      cursor: step.after === null ? scanEnd : writeElementCursor(fromLatin1(step.after)),
    }
  },
})
