/** Finds the differences between two clusters in everything other than keys. */
import { isDeepStrictEqual } from 'node:util'
import type { FenceLine } from '../../format/lines.ts'
import type { Filter } from '../../restore/filter.ts'
import type { Difference, Retry } from '../source.ts'
import { howOf, paired, streamDifferences } from '../streams/compare.ts'
import type { Sides } from '../streams/ports.ts'
import { readerOf } from '../streams/reads.ts'
import { fencesOf, idsOf, namespacesOf, objectsOf } from './reads.ts'

export async function* differences(sides: Sides, filter: Filter, retry: Retry): AsyncGenerator<Difference> {
  const { source, target } = sides
  const fences = await fencesOf(target)
  yield* streamDifferences({
    from: readerOf(source),
    target,
    retry,
    isSelected: name => filter.stream(name) !== null,
    isFenced: name => fences.some(({ events }) => events === name),
  })
  for (const name of filter.hasAllKeys ? await namespacesOf(source, target) : []) {
    const namespace = Buffer.from(name, 'latin1')
    for (const side of [source, target])
      for await (const ids of idsOf(side, namespace)) {
        const [theirs, ours] = await Promise.all(
          [source, target].map(each => objectsOf(each, namespace, ids)),
        )
        for (const [i, id] of ids.entries()) {
          const how = howOf(theirs![i], ours![i])
          if (theirs![i] !== ours![i] && (how === 'extra') === (side === target))
            yield { kind: 'geo object', name: id, how, detail: `in ${namespace}` }
        }
      }
  }
  if (!filter.isAll) return
  const byFence = (lines: readonly FenceLine[]) =>
    new Map(lines.map(each => [JSON.stringify([each.namespace, each.fence]), each]))
  for (const [, one, other] of paired(byFence(await fencesOf(source)), byFence(fences)))
    if (!isDeepStrictEqual(one, other))
      yield { kind: 'fence', name: Buffer.from((one ?? other)!.fence), how: howOf(one, other) }
}
