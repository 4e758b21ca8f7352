import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { shardingOf, shardOfSlot, slotOf } from '../../../../src/base/api/slot.ts'
import { RoundhouseError } from '../../../../src/base/errors.ts'
import { type Bytes, fromLatin1 } from '../../../../src/base/lib/bytes.ts'
import { Prng } from '../../../../src/base/lib/prng.ts'
import { type Call, type CallResult, plainCall, type Session } from '../../../../src/cluster/node/ports.ts'
import { applied, failureOf } from '../../../../src/cluster/node/routing/call-outcome.ts'
import type { Part } from '../../../../src/cluster/node/routing/located-call.ts'
import type { ShardCalls } from '../../../../src/cluster/node/routing/shard-calls.ts'
import type { TransactionOptions } from '../../../../src/cluster/node/transactions/steps.ts'
import { Transactions } from '../../../../src/cluster/node/transactions/transactions.ts'
import type { Replica } from '../../../../src/cluster/shard/replica/replica.ts'
import type { Reply } from '../../../../src/core/commands/command.ts'
import { encodeEnvelope } from '../../../../src/core/commands/machine/envelope.ts'
import { atomicArgs, repliesOf } from '../../../../src/core/commands/server/atomic.ts'
import { count } from '../../../../src/core/commands/shared/replies.ts'
import { commands, parseSpanningCall } from '../../../../src/core/commands/table.ts'
import { commit, prepare } from '../../../../src/core/commands/transactions/commands.ts'
import { conflict } from '../../../../src/core/commands/transactions/participant.ts'
import { Split } from '../../../../src/core/commands/transactions/split.ts'
import { Shard, sessionId } from '../../../core/commands/shard.ts'

/** One key in each of two shards. */
const keys = [0, 1].map(
  shard => [...'abcdefgh'].find(key => shardOfSlot(slotOf(fromLatin1(key)), 2) === shard)!,
)
const [a, b] = keys as [string, string]

/** A coordinator whose steps are applied at once to two state machines. */
class TwoShards {
  readonly shards = keys.map(() => new Shard())
  readonly transactions: Transactions
  /** The number of responses to COMMIT that are still to be lost after it was applied. */
  lostCommits = 0
  /** This node's replica of the first shard. */
  replica: Replica | null = null
  /** The replica is dropped at the next PREPARE, so that a retry reads at the leader. */
  isCatchingUp = false
  /** The shard that has no leader. */
  unavailable: number | null = null
  onRead = () => {}
  /** Called with the entry of a rejected step. */
  onRejected = (_entry: Bytes) => {}
  private sequence = 1

  constructor() {
    const options = {
      commands,
      clock: {
        now: () => 0,
        wall: () => this.shards[0]!.nowMs,
        after: (_: number, run: () => void) => run(),
      },
      random: new Prng(1),
      host: {
        group: () => this.replica ?? undefined,
        readable: (shard: number) => (shard === 0 ? this.replica : null),
        delays: { shortestWaitMs: 0 },
      },
      sharding: () => shardingOf({ shardCount: this.shards.length }),
      metadata: () => ({ level: 4, nodes: [] }),
      timeoutMsMax: 5_000,
      nodeId: 'node1',
      candidates: () => [],
      peers: { onRefused: () => {} },
    }
    const step = async (part: Part, call: Call) => this.step(part, call)
    const shards = {
      call: (part, call) => step(part, call).then(applied, failureOf),
      isPartitioned: _ => false,
      busy: { has: _ => false },
      gate: {},
    } as ShardCalls
    this.transactions = new Transactions(options as unknown as TransactionOptions, shards)
  }

  /** Returns a replica that has the current state of the first shard and then falls behind. */
  laggingReplica(): Replica {
    const copy = new Shard()
    for (const entry of this.shards[0]!.entries) copy.apply(entry)
    const { revision, logClockMs, locks } = copy.machine
    return { group: 0, state: copy.rows, isFresh: true, revision, logClockMs, locks } as unknown as Replica
  }

  /** Runs MULTI under a session of the node, as the Redis port does. */
  exec(...lines: string[][]): Promise<Reply[]> {
    return this.run('KEY.EXEC', lines, { session: this.nextSession(), isSessionOwn: true })
  }

  nextSession(): Session {
    return { id: sessionId(this.shards[0]!.nowMs), sequence: ++this.sequence, ackedBelow: 0 }
  }

  async run(name: string, lines: string[][], options: Partial<Call>): Promise<Reply[]> {
    const operations = lines.map(([command, ...words]) => ({
      command: command!,
      args: words.map(fromLatin1),
    }))
    const args = atomicArgs(operations[0]!.args[0]!, operations)
    const call: Call = { ...plainCall(name, args, 5_000), ...options }
    return repliesOf((await this.execute(call)).reply)
  }

  execute(call: Call): Promise<CallResult> {
    const parsed = parseSpanningCall(call.command, call.args)
    return this.transactions.execute(parsed, call, new Split(parsed.statements, 2))
  }

  private step({ shard, command, args }: Part, { session }: Call): CallResult {
    if (shard === this.unavailable) throw new RoundhouseError('NO_LEADER', { shard })
    const { machine, nowMs } = this.shards[shard]!
    if (command.access === 'read') {
      const result = machine.read(command, args, { wallNowMs: nowMs })
      assert.equal(result.kind, 'reply')
      if (shard === 0) this.onRead()
      return { ...result, lagMs: 0 }
    }
    const operations = [{ command: command.name, args }]
    const entry = encodeEnvelope({ timestampMs: nowMs, session, operations, level: 4 })
    const applied = this.shards[shard]!.apply(entry)
    if (applied.kind === 'rejected') {
      this.onRejected(entry)
      throw applied.error
    }
    if (command === commit && this.lostCommits-- > 0)
      throw new RoundhouseError('OUTCOME_UNKNOWN', { why: 'lost' })
    if (command === prepare && this.isCatchingUp) this.replica = null
    return { reply: applied.replies[0]!, revision: applied.revision, lagMs: 0 }
  }
}

describe('a transaction whose response to COMMIT is lost', () => {
  const incrementBoth = (lostCommits: number) => {
    const cluster = new TwoShards()
    for (const [i, key] of keys.entries()) cluster.shards[i]!.call('SET', key, '41')
    cluster.lostCommits = lostCommits
    // A contended key makes the transaction end with COMMIT.
    cluster.transactions.coordinator.hotKeys.note([b])
    return { ...cluster, replies: cluster.exec(['INCR', a], ['INCR', b]) }
  }

  it('returns the replies that its session has stored', async () => {
    const { shards, replies } = incrementBoth(1)
    assert.deepEqual(await replies, [count(42), count(42)])
    assert.deepEqual([shards[0]!.call('GET', a), shards[1]!.call('GET', b)], ['42', '42'])
  })

  it('reports an unknown outcome if they cannot be fetched', async () => {
    await assert.rejects(incrementBoth(2).replies, { code: 'OUTCOME_UNKNOWN' })
  })
})

describe('a transaction with an unavailable shard', () => {
  for (const unavailable of [0, 1])
    it(`fails and leaves no lock if that is shard ${unavailable}`, async () => {
      const cluster = new TwoShards()
      cluster.unavailable = unavailable
      await assert.rejects(cluster.exec(['SET', a, 'new'], ['SET', b, 'new']), { code: 'NO_LEADER' })
      for (const [i, shard] of cluster.shards.entries()) {
        assert.equal(shard.machine.locks.size, 0)
        assert.equal(shard.call('GET', keys[i]!), null)
      }
    })
})

describe('a transaction without a session whose COMMIT is rejected', () => {
  const setBoth = (isCopied: boolean) => {
    const cluster = new TwoShards()
    const [participant, primary] = cluster.shards as [Shard, Shard]
    primary.call('SET', b, 'old')
    cluster.transactions.coordinator.hotKeys.note([b])
    cluster.onRejected = entry => {
      primary.call('DEL', b)
      if (isCopied) primary.apply(entry)
    }
    const lines = keys.map(key => ['SET', key, 'new', 'NX'])
    return { participant, replies: cluster.run('ATOMIC', lines, {}) }
  }

  it('reports the rejection once home has recorded the abort', async () => {
    const { participant, replies } = setBoth(false)
    await assert.rejects(replies, { code: 'CONDITION_NOT_MET' })
    assert.equal(participant.call('GET', a), null)
  })

  it('does not report it if a delayed copy of COMMIT has succeeded', async () => {
    const { participant, replies } = setBoth(true)
    await assert.rejects(replies, { code: 'OUTCOME_UNKNOWN' })
    assert.equal(participant.call('GET', a), 'new')
  })
})

describe('a transaction that only reads', () => {
  for (const read of [
    ['EXISTS', a, b],
    ['SUNION', a, b],
    ['SINTERCARD', '2', a, b],
  ])
    it(`repeats its reply to ${read[0]} under the session of its caller`, async () => {
      const cluster = new TwoShards()
      const session = cluster.nextSession()
      const run = () => cluster.run('ATOMIC', [['KEY.GUARD', b, '0'], read], { session })
      const first = await run()
      for (const [i, key] of keys.entries()) cluster.shards[i]!.call('SADD', key, 'x')
      assert.deepEqual(await run(), first)
    })

  it('writes no entry for a Redis connection or for MGET', async () => {
    const cluster = new TwoShards()
    await cluster.exec(['GET', a], ['GET', b])
    const call = { ...plainCall('MGET', keys.map(fromLatin1), 5_000), session: cluster.nextSession() }
    await cluster.execute(call)
    assert.deepEqual(
      cluster.shards.flatMap(({ entries }) => entries),
      [],
    )
  })
})

describe('a long value that is validated by its revision', () => {
  const [current, other] = ['c', 'o'].map(letter => letter.repeat(100_000)) as [string, string]
  const copied = async (cluster: TwoShards) => {
    cluster.isCatchingUp = true
    await cluster.exec(['COPY', a, b, 'REPLACE'])
    return String(cluster.shards[1]!.call('GET', b))[0]
  }

  it('is not read from a replica that is behind the leader that gave the revision', async () => {
    const cluster = new TwoShards()
    cluster.shards[0]!.call('SET', a, other)
    const replica = cluster.laggingReplica()
    cluster.shards[0]!.call('SET', a, current)
    let reads = 0
    // The replica becomes usable after the reads of the type and the revision.
    cluster.onRead = () => {
      if (++reads === 2) cluster.replica = replica
    }
    assert.equal(await copied(cluster), 'c')
  })

  it('is not taken from a recent write that had no effect at the leader', async () => {
    const cluster = new TwoShards()
    cluster.shards[0]!.call('DEL', a)
    cluster.replica = cluster.laggingReplica()
    cluster.shards[0]!.call('SET', a, current)
    await cluster.exec(['SETNX', a, other], ['DEL', b])
    assert.equal(await copied(cluster), 'c')
  })
})

describe('an interactive transaction', () => {
  it('locks its first key before its trial for a while after a conflict', async () => {
    const { transactions, shards } = new TwoShards()
    const { coordinator } = transactions
    const stagesOfIncrement = async (conflicts: number) => {
      const stages: string[] = []
      coordinator.onStage = stage => {
        if (stage !== 'finished') stages.push(stage)
      }
      await coordinator.runProcedure({
        keys: [a, '', b].map(fromLatin1),
        retried: null,
        deadline: 5_000,
        async procedure(trial) {
          if (conflicts-- > 0) throw conflict('a key is locked')
          await trial.call('INCR', [fromLatin1(a)])
          return trial.call('INCR', [fromLatin1(b)])
        },
      })
      return stages.join(' ')
    }
    assert.equal(await stagesOfIncrement(1), 'locked committed')
    assert.equal(await stagesOfIncrement(0), 'locked committed')
    for (let i = 0; i < 2; i++) coordinator.contention.age()
    assert.equal(await stagesOfIncrement(0), 'committed')
    assert.deepEqual(
      shards.map((shard, i) => shard.call('GET', keys[i]!)),
      ['3', '3'],
    )
  })
})
