/**
 * Copies the committed offsets of native and Kafka consumer groups. Nothing reports commits, so they are polled.
 *
 * If the destination has an offset that the import did not write, the group's consumers have moved to the destination, and the offset
 * stays. If the source's offset has changed too, the group reads on both sides, and only the operator knows which position is right.
 *
 * A source that has lost its offsets looks like one whose groups were deleted. The copies of such groups therefore stay, like the copies of
 * deleted streams.
 */

import { isDeepStrictEqual } from 'node:util'
import { jsonOf } from '../../../base/api/json/bytes.ts'
import { hasCode, RemoteError } from '../../../base/errors.ts'
import { quote } from '../../../base/lib/bytes.ts'
import { inParallel } from '../../../base/lib/in-parallel.ts'
import { partsOf } from '../../../base/lib/lists.ts'
import { restoreGroup } from '../../restore/restore-group.ts'
import { offsetsPerCallMax } from '../../restore/streams/restore-streams.ts'
import type { StreamsContext } from './context.ts'
import { keyOf, type OwnWrites, offsetText, type Values } from './own-writes.ts'
import type { Offset, Offsets } from './ports.ts'
import { callsMax, groupsOf, run } from './reads.ts'
import type { StreamMirror } from './stream-mirror.ts'

/** A group's offset in one partition. At least one side has it. */
interface Pair {
  readonly at: string
  readonly key: string
  readonly wanted: Offset | undefined
  readonly here: Offset | undefined
}

const textsOf = (...offsets: (Offset | undefined)[]) => [
  ...new Set(offsets.flatMap(each => (each ? offsetText(each) : []))),
]

const onBothSides = (why: string) =>
  new RemoteError(
    'MIRROR',
    `${why}, so records may be processed twice; stop it on one side, and delete the group there`,
  )

export class GroupsCopy {
  private readonly context: StreamsContext
  private readonly own: OwnWrites
  /** The source's offsets in the previous wave. */
  private previous: ReadonlyMap<string, Offsets> | null = null

  constructor(context: StreamsContext, own: OwnWrites) {
    this.context = context
    this.own = own
  }

  /** Offsets in other streams than those of `mirrors` are left out. */
  async write(all: ReadonlyMap<string, Offsets>, mirrors: readonly StreamMirror[]): Promise<void> {
    const { target, failures, onCopied, vanished } = this.context
    const copies = mirrors.map(({ copy }) => copy)
    const parts = new Map(mirrors.flatMap(each => each.parts.map(part => [part.name, part])))
    const ids = new Map(copies.map(({ name, id }) => [name, id]))
    const ours = await groupsOf(target, copies)
    const plans = [...new Set([...all.keys(), ...ours.keys()])].map(group => {
      const pairs = [...new Map([...(all.get(group) ?? []), ...(ours.get(group) ?? [])])]
        .filter(([, { stream }]) => ids.has(stream))
        .map(([at, { stream, partition }]): Pair => {
          const theirs = all.get(group)?.get(at)
          const wanted = theirs && {
            ...theirs,
            offset: parts.get(at)?.positionOf(theirs.offset) ?? theirs.offset,
          }
          return {
            at,
            key: keyOf(ids.get(stream)!, partition, group),
            wanted,
            here: ours.get(group)?.get(at),
          }
        })
      const hasMoved = ({ key, here }: Pair) =>
        here !== undefined && !this.own.of(key).includes(offsetText(here))
      const moved = pairs.filter(hasMoved)
      // Once consumers have moved to the destination, they also need the copied offsets that they have not committed again, even if those
      // offsets expire at the source.
      const mayDelete = vanished === 'delete' && moved.length === 0
      const own = pairs.filter(each => !hasMoved(each) && (each.wanted || mayDelete))
      const name = Buffer.from(group, 'latin1')
      if (moved.length === 0 && own.length < pairs.length)
        failures.note(
          `the deletion of offsets of the group ${quote(name)}; --vanished delete deletes them here too`,
        )
      return { group, name, moved, own }
    })
    const changing = plans.flatMap(({ own }) => own.filter(differs))
    await this.own.set(
      changing.map(({ key, wanted, here }) => {
        // The metadata is written in a second step.
        const bare = wanted && { ...wanted, metadata: '', leader_epoch: undefined }
        return [key, textsOf(here, bare, wanted)]
      }),
    )
    const written = await inParallel(plans, callsMax.narrow, ({ group, name, moved, own }) =>
      failures.attempt(`group ${quote(name)}`, async () => {
        const conflict = moved.find(
          ({ key, wanted, here }) =>
            wanted && wanted.offset !== here!.offset && !isDeepStrictEqual(this.own.of(key), textsOf(wanted)),
        )
        if (conflict !== undefined) {
          const { at, wanted, here } = conflict
          throw onBothSides(
            `it has committed ${here!.offset} in ${at} here, and ${wanted!.offset} at the source`,
          )
        }
        if (moved.some(({ wanted }) => wanted))
          failures.note(`the offsets of the group ${quote(name)}, which has committed its own here`)
        await this.writeGroup(name, ids, own.filter(differs))
        if (!isDeepStrictEqual(all.get(group), this.previous?.get(group))) onCopied(`group ${quote(name)}`)
        return own.map(({ key, wanted }): Values => [key, textsOf(wanted)])
      }),
    )
    this.previous = all
    await this.own.set(written.flatMap(each => each ?? []))
  }

  /**
   * Writes a group's offsets. No call is forced, so the destination rejects the calls while the group has members. That also protects what
   * the members have committed since the offsets were read.
   */
  private async writeGroup(
    name: Buffer,
    ids: ReadonlyMap<string, bigint>,
    pairs: readonly Pair[],
  ): Promise<void> {
    const { target } = this.context
    const line = { group: jsonOf(name), offsets: pairs.flatMap(({ wanted }) => wanted ?? []) }
    const numbers = new Map(line.offsets.map(({ stream }) => [stream, Number(ids.get(stream))]))
    const removed = pairs.flatMap(({ wanted, here }) => (wanted ? [] : here!))
    await restoreGroup(
      line,
      { run: (command, args) => run(target, command, args) },
      numbers,
      null,
      false,
    ).catch(error => {
      throw hasCode(error, 'GROUP_ACTIVE')
        ? onBothSides('it has members here, and has committed at the source')
        : error
    })
    if (removed.length === 0) return
    try {
      for (const some of partsOf(removed, offsetsPerCallMax)) {
        const args = some.flatMap(({ stream, partition }) => [`${ids.get(stream)}`, `${partition}`, 'NONE'])
        await run(target, 'GROUP.RESET', [name, ...args])
      }
      // The group may have offsets in streams that were not copied.
      if ((await run<unknown[]>(target, 'GROUP.OFFSETS', [name])).length === 0)
        await run(target, 'GROUP.DELETE', [name])
    } catch (error) {
      // The offsets now belong to the members.
      if (!hasCode(error, 'GROUP_ACTIVE')) throw error
    }
  }
}

const differs = ({ wanted, here }: Pair) => !isDeepStrictEqual(textsOf(wanted), textsOf(here))
