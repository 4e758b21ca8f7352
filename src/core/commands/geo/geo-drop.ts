import { assert } from '../../../base/lib/assert.ts'
import { type Bytes, fromLatin1, toLatin1 } from '../../../base/lib/bytes.ts'
import { type Plan, type Reply, write } from '../command.ts'
import { readElementCursor, scanEnd, writeElementCursor } from '../shared/cursor.ts'
import { integerBytes, revisionOf } from '../shared/integer.ts'
import { count } from '../shared/replies.ts'
import { checkNamespace } from './arguments.ts'

/** The number of objects that one entry examines. */
const objectsAtOnce = 2_000

/**
 * Deletes in steps, so that other calls wait only briefly. An object saved after a shard's first step is new and is
 * kept; the later steps carry the index of that step to recognize it.
 */
export const geoDrop = write({
  name: 'GEO.DROP',
  summary: 'Deletes all geo objects in a namespace and returns their number',
  usage: 'namespace',
  // Nodes pass each other two more arguments: the ID to continue after, and the index of the first step.
  arity: { min: 1, max: 3 },
  keys: 'shard-by-shard',
  frees: true,
  mayBeAtomic: false,
  check([namespace, after, revision]) {
    checkNamespace(namespace!)
    if (after !== undefined) readElementCursor(after)
    if (revision !== undefined) revisionOf(revision)
  },
  plan([namespace], { shardCount }) {
    let dropped = 0
    const planFor = (
      steps: readonly { readonly shard: number; readonly args: readonly Bytes[] }[],
    ): Plan => ({
      request: steps,
      next(replies): Plan | Reply {
        const left = steps.flatMap(({ shard }, i) => {
          const reply = replies[i]!
          assert(reply.kind === 'list' && reply.cursor !== undefined, 'a step says where the next begins')
          const [{ key, value } = {}] = reply.items
          dropped += revisionOf(key!)
          return toLatin1(reply.cursor) === '0' ? [] : [{ shard, args: [namespace!, reply.cursor, value!] }]
        })
        return left.length === 0 ? count(dropped) : planFor(left)
      },
    })
    return planFor(Array.from({ length: shardCount }, (_, shard) => ({ shard, args: [namespace!] })))
  },
  /** Returns the number of objects deleted, and the index of the first step. */
  run(keyspace, [namespace, after = scanEnd, first]) {
    const behind = readElementCursor(after)
    const revision = first === undefined ? keyspace.revision : revisionOf(first)
    const step = keyspace.geoObjects.drop(
      toLatin1(namespace!),
      behind === null ? null : toLatin1(behind),
      revision,
      objectsAtOnce,
    )
    return {
      kind: 'list',
      items: [{ key: integerBytes(step.dropped), value: integerBytes(revision) }],
      cursor: step.after === null ? scanEnd : writeElementCursor(fromLatin1(step.after)),
    }
  },
})
