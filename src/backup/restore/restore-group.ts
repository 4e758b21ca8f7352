import { invalid } from '../../base/errors.ts'
import { partsOf } from '../../base/lib/lists.ts'
import type { Outcome } from '../../core/keyspace/groups/kafka/messages.ts'
import type { GroupLine } from '../format/lines.ts'
import { offsetsPerCallMax } from './streams/restore-streams.ts'
import type { WriteTarget } from './write-back.ts'

/** Writes the offsets of a group's line with commands. Those beyond `ends` are lowered. `isForced` evicts members. */
export async function restoreGroup(
  { group, offsets }: GroupLine,
  target: Pick<WriteTarget, 'run'>,
  ids: ReadonlyMap<string, number>,
  ends: ReadonlyMap<string, number> | null,
  isForced = true,
): Promise<void> {
  const name = typeof group === 'string' ? Buffer.from(group) : Buffer.from(group.base64, 'base64')
  const restored = offsets.flatMap(
    ({ stream, partition, offset, metadata = '', leader_epoch: leaderEpoch }) => {
      const id = ids.get(stream)
      const end = ends === null ? offset : (ends.get(`${stream}/${partition}`) ?? 0)
      return id === undefined
        ? []
        : [{ stream: id, partition, offset: Math.min(offset, end), metadata, leaderEpoch }]
    },
  )
  for (const batch of partsOf(restored, offsetsPerCallMax)) {
    const args = batch.flatMap(({ stream, partition, offset }) => [stream, partition, offset].map(String))
    // A copy keeps an offset that retention has overtaken, so that the consumers learn of the gap, or that a mirror has yet to reach.
    await target.run('GROUP.RESET', [name, ...(isForced ? ['FORCE'] : []), 'UNCHECKED', ...args])
    // Only a Kafka commit carries metadata or an epoch. A client that is not a member can commit only while the group is empty.
    const commit = {
      member: '',
      instance: null,
      generation: -1,
      offsets: batch.filter(each => each.metadata !== '' || each.leaderEpoch !== undefined),
    }
    if (commit.offsets.length === 0) continue
    const outcome: Outcome = JSON.parse(
      String(await target.run('GROUP.KAFKA.COMMIT', [name, JSON.stringify(commit)])),
    )
    if (outcome.kind !== 'done')
      throw invalid(
        `group ${JSON.stringify(group)}, which has active members`,
        'a group without members; stop its consumers and repeat the command',
      )
  }
}
