/**
 * Scenarios in which something happens in the middle of a bundle of reads, writes and scripts. They run on a healed cluster. Each
 * returns what went wrong, or null.
 */
import { shardOfSlot, slotOf } from '../../../src/base/api/slot.ts'
import { fromUtf8 } from '../../../src/base/lib/bytes.ts'
import { sha1Hex } from '../../../src/base/lib/digest.ts'
import type { Prng } from '../../../src/base/lib/prng.ts'
import { bundledReplyBytesMax } from '../../../src/cluster/shard/jobs/computed-series.ts'
import { keyIn } from '../fork.ts'
import { callOf, type Sent, send } from '../scripted-calls.ts'
import type { SimCluster } from '../sim-cluster.ts'
import { evalOf, type Scene, sceneOn, sendPipeline, withLostResponse } from './scene.ts'

const append = "return redis.call('append', KEYS[1], ARGV[1])"
/** Long enough for an election, and short enough that calls can be retried afterward. */
const isolatedMs = 3_000

export const plays = { repeatReads, declineLargeReads, missScript, deposeLeader } satisfies Record<
  string,
  (scene: Scene) => Promise<string | null>
>

/** Plays one of the scenarios. */
export async function checkMixedBundles(cluster: SimCluster, random: Prng): Promise<string | null> {
  const all = Object.entries(plays)
  const [name, play] = all[random.below(all.length)]!
  const scene = sceneOn(cluster, random, name)
  return scene === null ? null : play(scene)
}

/** Appends b and c, each after a read. */
const readsAndWrites = (key: string) =>
  ['b', 'c'].flatMap(text => [callOf('GET', key), callOf('APPEND', key, text)])

/** The pipeline has appended a, and then run `readsAndWrites`. */
async function check({ run, key }: Scene, sent: readonly Sent[]): Promise<string | null> {
  const reads = [sent[1]!, sent[3]!, await run(callOf('GET', key))]
  if ([...sent, ...reads].some(({ outcome }) => outcome !== 'done')) return null
  const seen = reads.map(({ text }) => text.replaceAll('.', '')).join()
  return seen === 'a,ab,abc' ? null : `a pipeline has read ${seen} from ${key}`
}

/** The response to a bundle is lost. Its reads must not see the writes behind them when it is sent again. */
async function repeatReads(scene: Scene): Promise<string | null> {
  const { other, key } = scene
  if (other?.node == null) return null
  const calls = [callOf('APPEND', key, 'a'), ...readsAndWrites(key)]
  return check(scene, await withLostResponse(other, () => sendPipeline(scene, other, calls)))
}

/** The same with replies that no session stores. */
async function declineLargeReads(scene: Scene): Promise<string | null> {
  await scene.run(callOf('SET', scene.key, '.'.repeat(bundledReplyBytesMax)))
  return repeatReads(scene)
}

/** A node assumes that the shard has a script, as it does after a flush at another node. */
async function missScript(scene: Scene): Promise<string | null> {
  const { cluster, leader, other = leader, replica, key, run } = scene
  const { shardCount } = cluster.settings
  if (shardCount === 1) return null
  const shaOf = (text: string) => sha1Hex(fromUtf8(text))
  let body = `${append} -- ${key}`
  while (shardOfSlot(slotOf(fromUtf8(shaOf(body))), shardCount) === replica.group) body += '.'
  await run(evalOf(body, `{${keyIn((replica.group + 1) % shardCount, shardCount)}}${key}`, ''), other)
  other.node?.scripts.bodies.noteAt(replica.group, shaOf(body))
  const calls = [callOf('EVALSHA', shaOf(body), '1', key, 'a'), ...readsAndWrites(key)]
  return check(scene, await sendPipeline(scene, other, calls))
}

/** A leader runs a bundle after it was cut off, and the next leader accepts another write first. */
async function deposeLeader(scene: Scene): Promise<string | null> {
  const { cluster, leader, other, replica, key, run } = scene
  if (other === undefined || replica.configuration.confState.voters.length < 3) return null
  await run(evalOf(append, key, ''))
  for (const { address } of cluster.machines) {
    cluster.network.clog(leader.address, address, isolatedMs)
    cluster.network.clog(address, leader.address, isolatedMs)
  }
  const [id, calls] = [scene.newSession(), [evalOf(append, key, 'a'), ...readsAndWrites(key)]]
  send(other, { ...callOf('APPEND', key, 'x'), session: id })
  const sent = await sendPipeline(scene, leader, calls)
  await cluster.world.run(cluster.world.nowMs + isolatedMs)
  const last = await run(callOf('GET', key), other)
  const wrong = [sent[1]!, sent[3]!].find(
    ({ outcome, text }) => outcome === 'done' && !last.text.startsWith(text),
  )
  return wrong === undefined || last.outcome !== 'done'
    ? null
    : `a pipeline has read ${wrong.text} from ${key}, which is ${last.text}`
}
