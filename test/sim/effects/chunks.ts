/** Scenarios around a write whose effects travel in chunks. See races.ts. */

import { fromUtf8 } from '../../../src/base/lib/bytes.ts'
import type { Replica } from '../../../src/cluster/shard/replica/replica.ts'
import type { Reply } from '../../../src/core/commands/command.ts'
import { commands } from '../../../src/core/commands/table.ts'
import { systemRows } from '../../../src/core/keyspace/rows/rows.ts'
import { type Sent, send } from '../scripted-calls.ts'
import { evalOf, type Scene, withLongRuns } from './scene.ts'

/** More chunks than a replica applies in one turn. */
const keyCount = 40
const setAll = `for i = 1, ${keyCount} do redis.call('set', KEYS[1] .. i, 'set') end`
const callMs = 5_000
const mget = commands.get('MGET')!

/** Runs the large write, and calls `inspect` for each replica of the shard after every event. */
function whileWriting(scene: Scene, inspect: (replica: Replica) => void): Promise<Sent> {
  const { cluster, leader, key } = scene
  const { world, machines } = cluster
  return withLongRuns(
    scene,
    () => {},
    async () => {
      const sent = send(leader, evalOf(setAll, key))
      await world.run(world.nowMs + callMs, () => {
        for (const { node } of machines) {
          const replica = node?.host.group(scene.replica.group)
          if (replica?.halted === null && !replica.isInstalling) inspect(replica)
        }
        return sent.outcome !== 'pending'
      })
      return sent
    },
  )
}

/** No kind of read sees a part of the write, and no checkpoint holds one. */
export async function watchLargeWrite(scene: Scene): Promise<string | null> {
  const args = [1, keyCount].map(number => fromUtf8(scene.key + number))
  let wrong: string | null = null
  const check = (how: string, reply: Reply | null | undefined) => {
    if (reply?.kind === 'list' && reply.items.filter(({ value }) => value !== undefined).length === 1)
      wrong ??= `${how} sees a part of the write to ${scene.key}`
  }
  await whileWriting(scene, replica => {
    if (!replica.isPartial) return
    scene.cluster.coverage.see('effectsPartlyApplied')
    replica.checkpointWantedAt = Math.max(replica.checkpointWantedAt, replica.appliedIndex)
    check('a local read', replica.peek(mget, args))
    try {
      check('a stale read', replica.readStale(mget, args)!.reply)
    } catch {
      // It has to wait.
    }
    const { reads } = replica
    if (!replica.isLeader || reads.isUnconfirmed() || reads.queuedCount > 0) return
    // This stands for a read that was confirmed just before the write committed.
    reads.enqueue({
      command: mget,
      args,
      deadline: Number.POSITIVE_INFINITY,
      settle: result => check('a read', result.ok ? result.replies[0] : null),
    })
    reads.closeWave()
    reads.confirm(reads.lastWave, replica.appliedIndex)
    reads.serveApplied(Number.POSITIVE_INFINITY)
  })
  return wrong
}

/** A follower loses what it knows in memory, as in a restart. The invariants compare its rows with those of the others. */
export async function reloadBetweenChunks(scene: Scene): Promise<null> {
  let isReloaded = false
  await whileWriting(scene, replica => {
    if (isReloaded || replica.isLeader || replica.isPartial) return
    if (replica.state.get(systemRows.chunks) === undefined) return
    isReloaded = true
    const { machine } = replica as unknown as { readonly machine: { readonly effects: { reload(): void } } }
    machine.effects.reload()
  })
  return null
}
