/** Parallel commits whose steps are late or lost, while the leaders take their coordinator for dead. Each increments two keys. */

import { RoundhouseError } from '../../../src/base/errors.ts'
import { execute } from '../../../src/cluster/node/ports.ts'
import { type CallOutcome, failureOf, notSent } from '../../../src/cluster/node/routing/call-outcome.ts'
import { finish, prepare } from '../../../src/core/commands/transactions/commands.ts'
import { decodeFinish, decodePrepare } from '../../../src/core/commands/transactions/messages.ts'
import { transactionLimits } from '../../../src/core/keyspace/transactions/limits.ts'
import { pieceSteps } from '../../../src/core/keyspace/transactions/rows.ts'
import { callOf, send, settle } from '../scripted-calls.ts'
import { valuesOf } from './calls.ts'
import { type Scene, together } from './scene.ts'
import { timeLimits } from './transactions.ts'

const [participant, primary] = [0, 1]
const lost = failureOf(new RoundhouseError('OUTCOME_UNKNOWN', { why: 'the response was lost' }))
const unsent = notSent(new RoundhouseError('NOT_READY', { why: 'the request was lost' }))

interface Controls {
  /** Resolves once the shard has no lock on its key. */
  readonly unlocked: (shard: number) => Promise<unknown>
  readonly pass: (ms: number) => Promise<void>
  /** Every node loses its FINISH requests to the shards in this set. */
  readonly unfinished: Set<number>
}

interface Play {
  readonly limits: keyof typeof timeLimits
  /** The shard whose PREPARE is replaced. Absent: the participant. */
  readonly shard?: number
  readonly prepare: (send: () => Promise<CallOutcome>, controls: Controls) => Promise<CallOutcome>
}

const plays: Record<string, Play> = {
  'a piece that arrives after the abort': {
    limits: 'early resolver',
    async prepare(send, { pass, unlocked }) {
      await pass(100)
      await unlocked(primary)
      return await send()
    },
  },
  'a piece that is sent again after it was applied': {
    limits: 'early resolver',
    async prepare(send, { unlocked }) {
      await send()
      await unlocked(participant)
      return await send()
    },
  },
  'a piece that fails for its coordinator after the commit': {
    limits: 'early resolver',
    async prepare(send, { pass, unlocked, unfinished }) {
      unfinished.add(participant)
      await send()
      await pass(100)
      await unlocked(primary)
      unfinished.clear()
      return lost
    },
  },
  'a withdrawal after the commit': {
    limits: 'early resolver',
    shard: primary,
    async prepare(send, { pass, unlocked, unfinished }) {
      unfinished.add(participant)
      await send()
      await pass(100)
      await unlocked(primary)
      void pass(200).then(() => unfinished.clear())
      return lost
    },
  },
  'a piece that is applied before the primary shard has the outcome': {
    limits: 'early resolver',
    prepare(send, { pass, unfinished }) {
      unfinished.add(primary)
      void pass(400).then(() => unfinished.clear())
      return send()
    },
  },
  'a commit of which no shard has a record': {
    limits: 'early resolver',
    prepare(send, { pass, unfinished }) {
      unfinished.add(participant).add(primary)
      void pass(400).then(() => unfinished.clear())
      return send()
    },
  },
  'an abort whose pieces outlast the deadline': {
    limits: 'early deadline',
    async prepare(send, { pass, unfinished }) {
      unfinished.add(participant).add(primary)
      void pass(2_000).then(() => unfinished.clear())
      await send()
      await pass(100)
      return lost
    },
  },
}

/** Returns what went wrong, or null. */
export async function disturbParallelCommits(scene: Scene): Promise<string | null> {
  for (const [name, play] of Object.entries(plays)) {
    const wrong = await disturb(scene, name, play)
    if (wrong !== null) return `after ${name}, ${wrong}`
  }
  return null
}

async function disturb(
  { cluster, leader, key, run }: Scene,
  name: string,
  play: Play,
): Promise<string | null> {
  const { node, clock } = leader
  if (node === null) return null
  const keys = [key(participant, name), key(primary, name)] as const
  const controls: Controls = {
    unlocked: shard => execute(node, callOf('GET', keys[shard]!)).catch(() => undefined),
    pass: ms => new Promise(resolve => clock.soon(ms, resolve)),
    unfinished: new Set(),
  }
  let isFirst = true
  const undo = cluster.machines.flatMap(machine => {
    if (machine.node === null) return []
    const { steps } = machine.node.router.transactions
    const { call, leases } = steps
    const { renew } = leases
    leases.renew = () => []
    steps.call = async (shard, command, args, ...rest) => {
      const proceed = () => call.call(steps, shard, command, args, ...rest)
      if (command === finish && controls.unfinished.has(shard)) return unsent
      const isOwn = command === prepare && Buffer.from(args[0]!).includes(keys[play.shard ?? participant]!)
      if (!isOwn || !isFirst || decodePrepare(args).step !== pieceSteps.parallel) return await proceed()
      isFirst = false
      cluster.coverage.see('parallelCommitDisturbed')
      return await play.prepare(proceed, controls)
    }
    return () => {
      steps.call = call
      leases.renew = renew
    }
  })
  const usual = { ...transactionLimits }
  Object.assign(transactionLimits, timeLimits[play.limits])
  const sent = send(
    leader,
    callOf(
      ...together('KEY.EXEC', [
        ['INCR', keys[0]],
        ['INCR', keys[1]],
      ]),
    ),
  )
  await settle(cluster, [sent])
  await cluster.world.run(cluster.world.nowMs + 3_000, () => controls.unfinished.size === 0)
  const { reply } = await run('MGET', ...keys)
  Object.assign(transactionLimits, usual)
  for (const each of undo) each()
  if (reply === null) return null
  const counts = valuesOf(reply)
    .map(value => Number(value ?? 0))
    .join(' and ')
  const allowed =
    sent.outcome === 'done' ? ['1 and 1'] : sent.outcome === 'rejected' ? ['0 and 0'] : ['0 and 0', '1 and 1']
  return allowed.includes(counts)
    ? null
    : `a transaction was ${sent.outcome}, and its keys were incremented ${counts} times`
}

/** An MSET passes the lock gate, as it can at a new leader, while an acknowledged transaction on its keys is not finished. */
export async function overwriteUnfinished({ cluster, leader, key, run }: Scene): Promise<string | null> {
  const keys = [key(participant, 'unfinished'), key(primary, 'unfinished')] as const
  const nodes = cluster.machines.flatMap(({ node }) => node ?? [])
  let first: string | undefined
  // Only a piece that does not wait may pass. Any other request would meet the lock again and again.
  let isOpen = false
  const undo = nodes.map(({ router, host }) => {
    const { steps } = router.transactions
    const { call } = steps
    steps.call = async (shard, command, args, ...rest) => {
      if (command === prepare && keys.some(each => Buffer.from(args[0]!).includes(each))) {
        const { id, step } = decodePrepare(args)
        first ??= id
        isOpen = id !== first && step === pieceSteps.parallel
      }
      if (command === finish && decodeFinish(args).id === first) return unsent
      return await call.call(steps, shard, command, args, ...rest)
    }
    const claims = [participant, primary].flatMap(shard => host.group(shard)?.locks.keys ?? [])
    for (const each of claims) {
      const excludesAny = each.excludesAny.bind(each)
      each.excludesAny = (locks, isIgnored) =>
        !(isOpen && keys.some(key => locks.has(key))) && excludesAny(locks, isIgnored)
    }
    return () => {
      steps.call = call
      for (const each of claims) Reflect.deleteProperty(each, 'excludesAny')
    }
  })
  const increments = keys.map(each => ['INCR', each] as const)
  const earlier = await run(...together('KEY.EXEC', increments))
  const later = send(leader, callOf('MSET', keys[0], '10', keys[1], '10'))
  await cluster.world.run(cluster.world.nowMs + 100)
  for (const each of undo) each()
  await settle(cluster, [later])
  const { reply } = await run('MGET', ...keys)
  if (reply === null || earlier.outcome !== 'done' || later.outcome !== 'done') return null
  const values = valuesOf(reply).join(' and ')
  return values === '10 and 10' ? null : `an MSET of 10 that followed two increments has left ${values}`
}
