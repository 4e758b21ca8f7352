/**
 * A transaction changes the key that it guards, and its caller sends it again. The guard then fails, but the retry must get the
 * reply of the first attempt. Random faults rarely lose the response to just such a transaction. It runs on a healed cluster.
 */
import { sessionId } from '../../../src/base/api/sessions.ts'
import type { Prng } from '../../../src/base/lib/prng.ts'
import { callOf, send, settle } from '../scripted-calls.ts'
import type { SimCluster } from '../sim-cluster.ts'
import { sceneOn, together } from './scene.ts'

/** Returns what went wrong, or null. */
export async function retryGuarded(cluster: SimCluster, random: Prng): Promise<string | null> {
  const scene = sceneOn(cluster)
  if (scene === null) return null
  const { leader, key } = scene
  // The guard is in either shard, so one of them is not the primary, which checks the session.
  for (const shard of [0, 1]) {
    const [guarded, other] = [key(shard, `guarded${shard}`), key(1 - shard, `unguarded${shard}`)]
    const words = together('ATOMIC', [
      ['KEY.GUARD', guarded, '0'],
      ['SET', guarded, '1'],
      ['INCR', other],
    ])
    const session = {
      id: sessionId(Math.floor(cluster.world.wallMs), random.bytes(10)),
      sequence: 1,
      ackedBelow: 1,
    }
    const attempt = async () => {
      const sent = send(leader, { ...callOf(...words), session })
      await settle(cluster, [sent])
      return sent
    }
    if ((await attempt()).outcome !== 'done') continue
    if ((await attempt()).code === 'CONDITION_NOT_MET')
      return `the retry of a committed transaction failed at its guard of ${guarded}`
  }
  return null
}
