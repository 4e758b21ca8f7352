/**
 * Races around the scripts that a leader runs by itself, which random faults rarely produce. Each returns what went wrong, or
 * null. The clients of the workload may still be running, so a call that fails proves nothing and passes every check.
 */

import { RoundhouseError } from '../../../src/base/errors.ts'
import { fromUtf8, toUtf8 } from '../../../src/base/lib/bytes.ts'
import type { Prng } from '../../../src/base/lib/prng.ts'
import { CallOrder } from '../../../src/cluster/node/routing/call-order.ts'
import type { Write } from '../../../src/cluster/shard/writes/proposal.ts'
import { runsScript } from '../../../src/core/commands/scripts/run.ts'
import { limits } from '../../../src/core/keyspace/limits.ts'
import { callOf, type Sent, send, settle } from '../scripted-calls.ts'
import type { SimCluster, SimMachine } from '../sim-cluster.ts'
import { reloadBetweenChunks, watchLargeWrite } from './chunks.ts'
import { evalOf, type Scene, sceneOn, sendPipeline, withLongRuns, withLostResponse } from './scene.ts'

const append = "return redis.call('append', KEYS[1], ARGV[1])"
const get = "return redis.call('get', KEYS[1])"
const appendIfPresent = "return redis.call('exists', KEYS[1]) == 1 and redis.call('append', KEYS[1], ARGV[1])"
const persist = "return redis.call('persist', KEYS[1])"
const expiryMs = 30
const expiryRounds = 5
/** Longer than the margin of stale reads for clock differences. */
const slowRunMs = 1_800
const isolatedMs = 300

export const plays = {
  intrude,
  repeatInBatch,
  keepOrder,
  readAtIsolatedLeader,
  repeatWithoutWrite,
  overtakeFirstCopy,
  loseBatchResponse,
  packInPipeline,
  seeExpiry,
  renewSlowly,
  watchLargeWrite,
  reloadBetweenChunks,
} satisfies Record<string, (scene: Scene) => Promise<string | null>>

/** Plays three of the scenarios. */
export async function checkEffects(cluster: SimCluster, random: Prng): Promise<string | null> {
  const all = Object.entries(plays)
  const first = random.below(all.length)
  for (let i = 0; i < 3; i++) {
    const [name, play] = all[(first + i) % all.length]!
    const scene = sceneOn(cluster, random, name)
    const wrong = scene === null ? null : await play(scene)
    if (wrong !== null) return wrong
  }
  return null
}

const areDone = (...sent: readonly Sent[]) => sent.every(({ outcome }) => outcome === 'done')
const leadsSince = ({ replica }: Scene, term: number) => replica.isLeader && replica.raft.term === term

/** A script's first call in a shard stores it, which is a write. */
const store = ({ run, key }: Scene, script: string, at?: SimMachine) =>
  run(evalOf(script, `${key}-other`, ''), at)

/** Puts a write into the log, past the queue. Returns whether Raft has accepted it. */
function proposeAppend({ leader, replica, key }: Scene): boolean {
  const operations = [{ command: 'APPEND', args: [key, 'a'].map(fromUtf8) }]
  leader.node?.host.touch(replica)
  return replica.writes.proposeOwn({ timestampMs: replica.logClockMs, session: null, operations }) !== null
}

/** An entry changes the key between a script's run and its effects. */
async function intrude(scene: Scene): Promise<string | null> {
  const { replica, key, run } = scene
  let isProposed = false
  const propose = () => {
    isProposed ||= proposeAppend(scene)
  }
  const { term } = replica.raft
  const sent = await withLongRuns(scene, propose, () => run(evalOf(append, key, 'b')))
  const read = await run(callOf('GET', key))
  const isCertain = isProposed && leadsSince(scene, term) && areDone(sent, read)
  // The run that was interrupted may have been that of another client.
  return isCertain && [...read.text].sort().join('') !== 'ab' ? `${key} has the writes ${read.text}` : null
}

/** Two copies of a call are in one series, and another script follows them. */
async function repeatInBatch(scene: Scene): Promise<string | null> {
  const { cluster, leader, key, run, newSession } = scene
  await store(scene, append)
  const repeated = { ...evalOf(append, key, 'a'), session: newSession() }
  const sent = [repeated, repeated, evalOf(append, key, 'b')].map(call => send(leader, call))
  await settle(cluster, sent)
  const read = await run(callOf('GET', key))
  const isRight = [...read.text].sort().join('') === 'ab' && sent[0]!.text === sent[1]!.text
  return areDone(...sent, read) && !isRight ? `${key} has the writes ${read.text} instead of a and b` : null
}

/** A pipeline has a write in flight, then a script that only reads, then a long script and a write that cannot join it. */
async function keepOrder(scene: Scene): Promise<string | null> {
  const { cluster, leader, replica, key, run, newSession } = scene
  await store(scene, get)
  await store(scene, append)
  const { term } = replica.raft
  const isInLog = proposeAppend(scene)
  const seen = await run(evalOf(get, key))
  if (isInLog && leadsSince(scene, term) && areDone(seen) && seen.text !== 'a')
    return `a script does not see the write of ${key} that was in the log before it`
  const [order, session] = [new CallOrder(), newSession()]
  const sent = await withLongRuns(
    scene,
    () => {},
    async () => {
      const calls = [evalOf(append, key, 'b'), callOf('APPEND', key, 'c')]
      const sent = calls.map((call, i) =>
        send(leader, { ...call, order, session: { ...session, sequence: i + 1 } }),
      )
      await settle(cluster, sent)
      return sent
    },
  )
  const read = await run(callOf('GET', key))
  return areDone(...sent, read) && !read.text.replace('a', '').endsWith('bc')
    ? `${key} has the writes ${read.text}`
    : null
}

/** For all that an isolated leader knows, it has been replaced. */
async function readAtIsolatedLeader(scene: Scene): Promise<string | null> {
  const { cluster, leader, replica, key } = scene
  const { world, network, machines } = cluster
  await store(scene, get)
  const { voters, votersOutgoing } = replica.configuration.confState
  if (voters.length < 2 || votersOutgoing.length > 0) return null
  for (const { address } of machines) network.clog(leader.address, address, isolatedMs)
  const sent = send(leader, evalOf(get, key))
  await world.run(world.nowMs + isolatedMs / 2)
  const isEarly = sent.outcome === 'done'
  await settle(cluster, [sent])
  return isEarly ? `${leader.nodeId} answers a script on ${key} without a quorum` : null
}

/** A script changes nothing, the key changes, and then a copy of the call arrives. */
async function repeatWithoutWrite(scene: Scene): Promise<string | null> {
  const { key, run, newSession } = scene
  await store(scene, appendIfPresent)
  const call = { ...evalOf(appendIfPresent, key, 'b'), session: newSession() }
  const first = await run(call)
  await run(callOf('SET', key, 'a'))
  await run(call)
  return areDone(first) ? checkUnchanged(scene) : null
}

/** The same happens to a Redis client's script: its node retries it, and the first copy arrives last. */
async function overtakeFirstCopy(scene: Scene): Promise<string | null> {
  const { cluster, leader, replica, key, run, newSession } = scene
  await store(scene, appendIfPresent)
  const session = newSession()
  const enqueue = replica.enqueueWrite.bind(replica)
  const delayed: Write[] = []
  replica.enqueueWrite = write => {
    if (delayed.length > 0 || write.session !== session || !write.operations.some(runsScript))
      return enqueue(write)
    delayed.push(write)
    const error = new RoundhouseError('OUTCOME_UNKNOWN', { why: 'it is delayed' })
    write.settle({ ok: false, error, isDefinite: false })
  }
  const retried = await run({ ...evalOf(appendIfPresent, key, 'b'), session, isSessionOwn: true })
  replica.enqueueWrite = enqueue
  await run(callOf('SET', key, 'a'))
  let isSettled = delayed.length === 0
  for (const write of delayed)
    enqueue({
      ...write,
      deadline: leader.clock.now() + 1_000,
      settle: () => {
        isSettled = true
      },
    })
  leader.node?.host.touch(replica)
  await cluster.world.run(cluster.world.nowMs + 2_000, () => isSettled)
  return areDone(retried) ? checkUnchanged(scene) : null
}

/** A script changes nothing, and the next one of its pipeline writes. Their node gets no response and sends both again. */
async function loseBatchResponse(scene: Scene): Promise<string | null> {
  const { other, key, run } = scene
  if (other?.node == null) return null
  await store(scene, appendIfPresent, other)
  await store(scene, append, other)
  const calls = [evalOf(appendIfPresent, key, 'b'), evalOf(append, key, 'a')]
  const sent = await withLostResponse(other, () =>
    withLongRuns(
      scene,
      () => {},
      () => sendPipeline(scene, other, calls),
    ),
  )
  const read = await run(callOf('GET', key))
  return areDone(...sent, read) && read.text !== 'a' ? `a script has run after the next one on ${key}` : null
}

/** A packed write keeps its position in a pipeline, although the write in front of it is retried. */
async function packInPipeline(scene: Scene): Promise<string | null> {
  const { leader, replica, key, run } = scene
  const enqueue = replica.enqueueWrite.bind(replica)
  replica.enqueueWrite = write => {
    if (!write.operations.some(({ command, args }) => command === 'SETRANGE' && toUtf8(args[0]!) === key))
      return enqueue(write)
    replica.enqueueWrite = enqueue
    write.settle({ ok: false, error: replica.notLeader(), isDefinite: true })
  }
  const padding = Array(limits.operationsMax).fill(['PERSIST', '1', key]).flat()
  const sent = await sendPipeline(scene, leader, [
    callOf('SETRANGE', key, '0', 'a'),
    callOf('ATOMIC', key, 'APPEND', '2', key, 'b', ...padding),
    callOf('APPEND', key, 'c'),
  ])
  replica.enqueueWrite = enqueue
  const read = await run(callOf('GET', key))
  return areDone(...sent, read) && read.text !== 'abc' ? `${key} has the writes ${read.text}` : null
}

async function checkUnchanged({ run, key }: Scene): Promise<string | null> {
  const { text } = await run(callOf('GET', key))
  return text.includes('b') ? `a script that had reported no change has changed ${key} afterward` : null
}

/** Once a script has reported a key as expired, no later leader may find it, whatever its clock says. */
async function seeExpiry(scene: Scene): Promise<string | null> {
  const { cluster, replica, key, run } = scene
  await store(scene, get)
  const { term } = replica.raft
  // Any other client's entry after the expiry hides the race, so the script follows it at once, and several times.
  for (let i = 0; i < expiryRounds; i++) {
    const set = await run(callOf('SET', key, 'soon gone', 'PX', String(expiryMs)))
    const expiry = await run(callOf('PEXPIRETIME', key))
    const expiryAtMs = Number(expiry.text)
    const leftMs = expiryAtMs - (replica.stampMs() ?? expiryAtMs)
    await cluster.world.run(cluster.world.nowMs + Math.min(Math.max(0, leftMs), expiryMs) + 1)
    const seen = await run(evalOf(get, key))
    if (!areDone(set, expiry, seen) || !leadsSince(scene, term)) return null
    if (seen.text === '' && replica.logClockMs < expiryAtMs)
      return `a script has reported the expiry of ${key} before the log has`
  }
  return null
}

/** A long script renews a key whose time runs out meanwhile. No read may see the key expire, even after a VERIFY entry. */
async function renewSlowly(scene: Scene): Promise<string | null> {
  const { cluster, leader, replica, key, run } = scene
  const { world, machines } = cluster
  await store(scene, persist)
  const set = await run(callOf('SET', key, 'alive', 'PX', '200'))
  // Every replica that has the key by now could show it.
  await world.run(world.nowMs + 50)
  const stale = { ...callOf('GET', key), read: 'stale' } as const
  const before = machines.map(machine => send(machine, stale))
  let during: Sent[] = []
  let hadKey: boolean[] = []
  const play = async () => {
    const sent = send(leader, evalOf(persist, key))
    await world.run(world.nowMs + slowRunMs - 300)
    replica.proposeVerify()
    leader.node?.host.touch(replica)
    await world.run(world.nowMs + 100)
    // A replica whose first read still waits is catching up, and may answer the second from rows older than the key.
    hadKey = before.map(({ text }) => text === 'alive')
    during = machines.map(machine => send(machine, stale))
    await settle(cluster, [sent, ...before, ...during])
    return sent
  }
  const { term } = replica.raft
  const renewed = await withLongRuns(scene, () => {}, play, slowRunMs)
  if (!areDone(set, renewed) || renewed.text !== '1' || !leadsSince(scene, term)) return null
  const hasExpired = (sent: Sent, i: number) =>
    machines[i]!.node?.host.group(replica.group) !== undefined &&
    hadKey[i] &&
    areDone(sent) &&
    sent.text === ''
  return during.some(hasExpired) ? `a stale read sees ${key} expire, although a script renews it` : null
}
