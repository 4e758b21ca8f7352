/** The setting of a scripted scenario about effects: a healed cluster, and the leader of one shard. */

import { sessionId } from '../../../src/base/api/sessions.ts'
import { RoundhouseError } from '../../../src/base/errors.ts'
import type { Prng } from '../../../src/base/lib/prng.ts'
import { type Call, executeAt, type Peers } from '../../../src/cluster/node/ports.ts'
import { bundleCommand } from '../../../src/cluster/node/routing/bundle-codec.ts'
import { CallOrder } from '../../../src/cluster/node/routing/call-order.ts'
import { leaderRunLimits } from '../../../src/cluster/shard/jobs/leader-runs.ts'
import type { LongRunner } from '../../../src/cluster/shard/jobs/long-runner.ts'
import type { Replica } from '../../../src/cluster/shard/replica/replica.ts'
import type { SessionUse } from '../../../src/core/keyspace/sessions.ts'
import { peersOf } from '../../support/call-target.ts'
import { keyIn } from '../fork.ts'
import { callOf, type Sent, send, settle } from '../scripted-calls.ts'
import type { SimCluster, SimMachine } from '../sim-cluster.ts'

export interface Scene {
  readonly cluster: SimCluster
  readonly leader: SimMachine
  /** Another running node, if there is one. */
  readonly other: SimMachine | undefined
  readonly replica: Replica
  /** No other scenario uses this key, or one that starts with it. */
  readonly key: string
  readonly newSession: () => SessionUse
  /** Sends the call to a node, by default the leader, and waits for its outcome. */
  readonly run: (call: Call, at?: SimMachine) => Promise<Sent>
}

/** Returns null if the shard has no leader. */
export function sceneOn(cluster: SimCluster, random: Prng, name: string): Scene | null {
  const { shardCount } = cluster.settings
  const shard = random.below(shardCount)
  const leader = cluster.machines.find(each => each.node?.host.group(shard)?.isLeader === true)
  if (leader === undefined) return null
  return {
    cluster,
    leader,
    other: cluster.machines.find(each => each !== leader && each.node !== null),
    replica: leader.node!.host.group(shard)!,
    key: `{${keyIn(shard, shardCount)}}effects-${name}`,
    newSession: () => ({
      id: sessionId(Math.floor(cluster.world.wallMs), random.bytes(10)),
      sequence: 1,
      ackedBelow: 1,
    }),
    async run(call, at = leader) {
      const sent = send(at, call)
      await settle(cluster, [sent])
      return sent
    },
  }
}

export const evalOf = (script: string, key: string, ...args: readonly string[]): Call =>
  callOf('EVAL', script, '1', key, ...args)

/** Sends the calls at once, as a Redis connection does, and waits for their outcomes. */
export async function sendPipeline(
  { cluster, newSession }: Scene,
  at: SimMachine,
  calls: readonly Call[],
): Promise<Sent[]> {
  const [order, session] = [new CallOrder(), newSession()]
  const sent = calls.map((call, i) =>
    send(at, { ...call, order, session: { ...session, sequence: i + 1 }, isSessionOwn: true }),
  )
  await settle(cluster, sent)
  return sent
}

/** Runs `play` while the node loses the response to the next bundle that it forwards. */
export async function withLostResponse<Result>(
  { node }: SimMachine,
  play: () => Promise<Result>,
): Promise<Result> {
  const { peers } = (node!.router.shards as unknown as { readonly options: { peers: Peers } }).options
  const submit = peers.submit.bind(peers)
  peers.submit = peersOf(async (address, call, graceMs) => {
    const result = await executeAt({ submit }, address, call, graceMs)
    if (call.command !== bundleCommand || peers.submit === submit) return result
    peers.submit = submit
    throw new RoundhouseError('OUTCOME_UNKNOWN', { why: 'the response is lost' })
  }).submit
  try {
    return await play()
  } finally {
    peers.submit = submit
  }
}

/**
 * Runs `play` while every script of the shard counts as long, and its effects travel one row at a time. `onRun` is called
 * when such a run has computed its effects, which the replica learns `runMs` later.
 */
export async function withLongRuns<Result>(
  { replica, leader }: Scene,
  onRun: () => void,
  play: () => Promise<Result>,
  runMs = 20,
): Promise<Result> {
  const { config } = replica.raft.raft
  const { options } = replica.writes as unknown as { readonly options: { longRunner: LongRunner } }
  const [{ maxSizePerMsg }, { longRunner }, { chunksBytesMax }] = [config, options, leaderRunLimits]
  Object.assign(config, { maxSizePerMsg: 1 })
  Object.assign(leaderRunLimits, { chunksBytesMax: 1 })
  options.longRunner = {
    start: (run, done) =>
      longRunner.start(run, outcome => {
        onRun()
        leader.clock.soon(runMs, () => done(outcome))
      }),
  }
  try {
    return await play()
  } finally {
    Object.assign(config, { maxSizePerMsg })
    Object.assign(leaderRunLimits, { chunksBytesMax })
    options.longRunner = longRunner
  }
}
