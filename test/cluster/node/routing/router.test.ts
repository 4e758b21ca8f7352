import assert from 'node:assert/strict'
import { describe, it, type TestContext } from 'node:test'
import { shardingOf, shardOfSlot, slotOf } from '../../../../src/base/api/slot.ts'
import {
  type ErrorCode,
  type FactsOf,
  hasCode,
  invalid,
  RoundhouseError,
} from '../../../../src/base/errors.ts'
import { levelMin, supportedLevel } from '../../../../src/base/feature-levels.ts'
import { type Bytes, fromUtf8, toUtf8 } from '../../../../src/base/lib/bytes.ts'
import { type Clock, sleep } from '../../../../src/base/lib/clock.ts'
import { deferred } from '../../../../src/base/lib/deferred.ts'
import { Prng } from '../../../../src/base/lib/prng.ts'
import {
  type Call,
  type CallResult,
  execute,
  type Peers,
  plainCall,
} from '../../../../src/cluster/node/ports.ts'
import { Router } from '../../../../src/cluster/node/router.ts'
import { bundleLimits } from '../../../../src/cluster/node/routing/bundle.ts'
import { bundleCommand, responseBytesMax } from '../../../../src/cluster/node/routing/bundle-codec.ts'
import { CallChain } from '../../../../src/cluster/node/routing/call-chain.ts'
import { CallOrder } from '../../../../src/cluster/node/routing/call-order.ts'
import { LeaderWaits } from '../../../../src/cluster/node/routing/leader-waits.ts'
import { replyLimits } from '../../../../src/cluster/node/routing/reply-budget.ts'
import { Trace } from '../../../../src/cluster/node/slow-log/trace.ts'
import { Delays } from '../../../../src/cluster/shard/loop/delays.ts'
import type { Host } from '../../../../src/cluster/shard/loop/host.ts'
import type { Prefetcher } from '../../../../src/cluster/shard/loop/prefetcher.ts'
import type { Replica } from '../../../../src/cluster/shard/replica/replica.ts'
import { Work } from '../../../../src/cluster/shard/replica/work.ts'
import {
  type Read,
  type Settled,
  type Write,
  withdraw,
} from '../../../../src/cluster/shard/writes/proposal.ts'
import { atomicArgs, repliesOf } from '../../../../src/core/commands/server/atomic.ts'
import {
  readElementCursor,
  scanEnd,
  writeElementCursor,
} from '../../../../src/core/commands/shared/cursor.ts'
import { commands, parseCall } from '../../../../src/core/commands/table.ts'
import { limits } from '../../../../src/core/keyspace/limits.ts'
import type { NodeRecord } from '../../../../src/core/metadata/metadata.ts'
import { peersOf } from '../../../support/call-target.ts'
import { setLimits } from '../../../support/limits/shrink.ts'
import { isFull, scale } from '../../../support/scale.ts'
import { idleSlowLog } from '../idle-slow-log.ts'

const shardCount = 4
const fail = <Code extends ErrorCode>(code: Code, facts: FactsOf<Code>) => new RoundhouseError(code, facts)
const notLeader = () => fail('NOT_LEADER', { shard: 0, leader: null, address: null })
const unknown = () => fail('OUTCOME_UNKNOWN', { why: 'for the test' })
const rejection = (error: Error): Settled => ({ ok: false, error, isDefinite: true })
const responded = (text: string, index = 1): Settled => ({
  ok: true,
  replies: [{ kind: 'value', value: fromUtf8(text) }],
  index,
})
const result = (text: string, revision = 1): CallResult => ({
  reply: { kind: 'value', value: fromUtf8(text) },
  revision,
  lagMs: 0,
})

/** Returns a key of `shard` that contains `letter`. */
function keyOn(shard: number, letter = 'k'): string {
  for (let i = 0; ; i++) {
    const key = `${letter}${i}`
    if (shardOfSlot(slotOf(fromUtf8(key)), shardCount) === shard) return key
  }
}

const shardOf = (key: string) => shardOfSlot(slotOf(fromUtf8(key)), shardCount)

/** A clock that jumps ahead whenever a caller waits on it. */
class LeapingClock implements Clock {
  private nowMs = 0
  now(): number {
    return this.nowMs
  }
  wall(): number {
    return this.nowMs
  }
  after(ms: number, run: () => void): () => void {
    const atMs = this.nowMs + ms
    const timer = setImmediate(() => {
      this.nowMs = Math.max(this.nowMs, atMs)
      run()
    })
    return () => clearImmediate(timer)
  }
}

type Response = (caller: Write | Read) => Settled | null

/** A command that needs a higher feature level than the cluster has. */
const younger = { ...commands.get('SET')!, name: 'SET2', since: supportedLevel }

/** A node whose replicas and peers respond as the test specifies. */
class Bench {
  readonly clock = new LeapingClock()
  readonly leaderWaits = new LeaderWaits({ clock: this.clock })
  /** The calls that local replicas and peers received. */
  readonly here: { readonly shard: number; readonly caller: Write | Read }[] = []
  readonly remote: { readonly address: string; readonly call: Call }[] = []
  candidates: string[] = ['node2', 'node3']
  leaderTerm = 0
  hasQuorum = true
  gone: string[] = []
  shardCount: number | null = shardCount
  /** The cluster's feature level, and the nodes that support a higher one. */
  level: number = levelMin
  nodes: NodeRecord[] = []
  forwarded: (address: string, call: Call) => Promise<CallResult> = async () => result('there')
  /** What the other nodes say about their shards. */
  isBusy: boolean | Promise<boolean> = false
  oldestMs: (() => number) | null = null
  readonly prefetcher: Pick<Prefetcher, 'isCold' | 'read'> = { isCold: () => false, read: () => false }
  readonly router: Router
  private readonly replicas = new Map<number, Replica>()

  constructor() {
    const group = (shard: number) => this.replicas.get(shard)
    const readable = (shard: number) => (group(shard)?.halted === null ? group(shard) : null)
    const host = {
      group,
      readable,
      prefetcher: this.prefetcher,
      delays: new Delays(this.clock),
      readsAtFollower: () => false,
      touch: () => {},
    }
    const peers: Pick<Peers, 'submit' | 'request' | 'onRefused'> = {
      onRefused: () => {},
      request: async () => JSON.stringify({ isBusy: await this.isBusy, oldestMs: this.oldestMs?.() }),
      ...peersOf((address, call) => {
        this.remote.push({ address, call })
        return this.forwarded(address, call)
      }),
    }
    this.router = new Router({
      host: host as unknown as Host,
      peers: peers as Peers,
      clock: this.clock,
      random: new Prng(1),
      commands: new Map([...commands, [younger.name, younger]]),
      metadata: () => ({ level: this.level, nodes: this.nodes }),
      sharding: () => shardingOf({ shardCount: this.shardCount ?? 0 }),
      candidates: () => this.candidates,
      leaderTerm: () => this.leaderTerm,
      hasQuorum: () => this.hasQuorum,
      isGone: node => this.gone.includes(node),
      hasRefused: () => false,
      leaderWaits: this.leaderWaits,
      catalog: () => Promise.reject(new Error('not here')),
      addressOf: node => (node === 'lost' ? null : `${node}:peers`),
      clientAddressOf: node => `${node}:clients`,
      nodeId: 'node1',
      slowLog: idleSlowLog(this.clock),
      timeoutMsMax: 5_000,
    })
  }

  /** Lets time pass while forwarded calls wait. */
  async pass(ms: number): Promise<void> {
    for (let left = ms; left > 0; left -= 500) {
      await sleep(this.clock, 500)
      this.router.shards.forwarded.review()
    }
  }

  /** Makes this node the shard's leader. A `respond` that returns null leaves the caller waiting. */
  lead(shard: number, respond: Response): this {
    return this.hold(shard, { isLeader: true }, respond)
  }

  /** Gives this node a replica of the shard. */
  hold(shard: number, replica: Partial<Replica>, respond: Response = () => null): this {
    const enqueue = (caller: Write | Read) => {
      this.here.push({ shard, caller })
      const settled = respond(caller)
      if (settled !== null) caller.settle(settled)
    }
    const created = {
      halted: null,
      isLeader: false,
      raft: { term: 1 },
      get appliedTerm(): number {
        return this.raft.term
      },
      locks: { size: 0 },
      work: new Work(),
      enqueueWrite: enqueue,
      enqueueRead: enqueue,
      ...replica,
    }
    this.replicas.set(shard, created as unknown as Replica)
    return this
  }

  run(command: string, args: readonly (string | Bytes)[], changed: Partial<Call> = {}): Promise<CallResult> {
    return execute(this.router, {
      command,
      args: args.map(arg => (typeof arg === 'string' ? fromUtf8(arg) : arg)),
      session: null,
      read: 'linearizable',
      forward: true,
      hops: 0,
      shard: null,
      timeoutMs: 1_000,
      ...changed,
    })
  }
}

const withoutBundles = () => setLimits(new Map([['cluster/node/routing/bundle:bundleLimits.callsMax', 1]]))

/** Returns the responses in order, and then repeats the last one. */
function inTurn<T>(...responses: readonly (() => T)[]): () => T {
  let at = 0
  return () => responses[Math.min(at++, responses.length - 1)]!()
}

const session = { id: new Uint8Array(16), sequence: 1, ackedBelow: 0 }
const text = ({ reply }: CallResult) => (reply.kind === 'value' ? toUtf8(reply.value) : reply.kind)

describe('a command of a newer release', () => {
  const registered = (nodeId: string, level: number, state: NodeRecord['state'] = 'member') => ({
    nodeId,
    level,
    state,
    storeId: '',
    peerAddress: '',
    clientAddress: '',
    zone: '',
    metaReplica: 1,
  })

  it('is not proposed below its feature level, and the error names the nodes that hold the level back', async () => {
    const bench = new Bench().lead(shardOf('k'), () => responded('ok'))
    bench.nodes = [
      registered('n1', supportedLevel),
      registered('n2', levelMin),
      registered('n3', 0, 'left'),
      registered('n4', levelMin, 'joining'),
    ]
    await assert.rejects(bench.run('SET2', ['k', 'v']), {
      code: 'LEVEL_TOO_LOW',
      message: `ERR SET2 needs feature level ${supportedLevel}, but this cluster is at ${levelMin}: upgrade n2 (${levelMin}), n4 (${levelMin}), or remove feature_level_max there`,
    })
    assert.deepEqual(bench.here, [])
  })

  it('is not proposed inside an atomic entry either', async () => {
    const bench = new Bench().lead(shardOf('k'), () => responded('ok'))
    bench.nodes = [registered('n1', supportedLevel)]
    await assert.rejects(bench.run('ATOMIC', ['k', 'SET', '2', 'k', 'v', 'SET2', '2', 'k', 'w']), {
      code: 'LEVEL_TOO_LOW',
      message: /SET2 needs feature level \d+, but this cluster is at \d+: all nodes support it/,
    })
    assert.deepEqual(bench.here, [])
  })

  it('is retried if the leader has not yet learned of the level that the cluster has reached', async () => {
    const bench = new Bench()
    bench.level = supportedLevel
    bench.candidates = ['node2']
    let late = 2
    bench.forwarded = async () => {
      if (late-- > 0)
        throw fail('LEVEL_TOO_LOW', { command: 'SET2', needed: supportedLevel, level: levelMin, behind: '' })
      return result('in the end')
    }
    assert.equal(text(await bench.run('SET2', ['k', 'v'])), 'in the end')
    assert.equal(bench.remote.length, 3)
    bench.level = levelMin
    late = 1
    await assert.rejects(bench.run('SET2', ['k', 'v']), { code: 'LEVEL_TOO_LOW' })
  })

  it('is proposed as soon as the cluster metadata has its level', async () => {
    const bench = new Bench().lead(shardOf('k'), () => responded('ok'))
    bench.level = supportedLevel
    assert.equal(text(await bench.run('SET2', ['k', 'v'])), 'ok')
  })
})

describe('a call', () => {
  it('without keys runs on the receiving node, even before there is a cluster', async () => {
    const bench = new Bench()
    bench.shardCount = null
    assert.deepEqual(await bench.run('ECHO', ['hello']), { ...result('hello'), revision: 0 })
    await assert.rejects(bench.run('GET', ['k']), { code: 'NOT_READY' })
  })

  it('goes to the local replica if it leads the shard', async () => {
    const bench = new Bench().lead(2, () => responded('here', 9))
    assert.deepEqual(await bench.run('GET', [keyOn(2)]), result('here', 9))
    assert.deepEqual(bench.remote, [])
  })

  it('is forwarded once to the likeliest leader', async () => {
    const bench = new Bench().lead(2, () => responded('here'))
    const key = keyOn(1)
    assert.equal(text(await bench.run('set', [key, 'v'])), 'there')
    assert.deepEqual(
      bench.remote.map(({ address, call: { command, args, shard, hops, forward } }) => ({
        address,
        command,
        args: args.map(toUtf8),
        shard,
        hops,
        forward,
      })),
      [{ address: 'node2:peers', command: 'SET', args: [key, 'v'], shard: 1, hops: 1, forward: false }],
    )
  })

  it('from another node runs in the shard that it names', async () => {
    const bench = new Bench().lead(3, () => responded('3'))
    assert.equal(text(await bench.run('DBSIZE', [], { shard: 3, hops: 1, forward: false })), '3')
  })

  it('is rejected if its shard or its session is invalid', async () => {
    const bench = new Bench().lead(0, () => responded('v'))
    await assert.rejects(bench.run('GET', ['k'], { shard: 4 }), { code: 'INVALID_ARGUMENT' })
    const key = keyOn(0)
    for (const broken of [
      { ...session, id: new Uint8Array(15) },
      { ...session, sequence: 0 },
      { ...session, sequence: 1.5 },
      { ...session, ackedBelow: -1 },
    ])
      await assert.rejects(bench.run('SET', [key, 'v'], { session: broken }), { code: 'INVALID_ARGUMENT' })
    assert.deepEqual(bench.here, [])
  })

  it('waits no longer than the node allows, whatever timeout it requests', async () => {
    const bench = new Bench()
    bench.candidates = []
    const startedMs = bench.clock.now()
    await assert.rejects(bench.run('GET', ['k'], { timeoutMs: 60_000 }), { code: 'NO_LEADER' })
    assert.ok(bench.clock.now() - startedMs <= 5_000)
  })
})

describe('a submitted call', () => {
  function submit(bench: Bench, outcomes: string[], command: string, ...args: string[]): void {
    const receive = (outcome: CallResult | Error) =>
      outcomes.push(outcome instanceof Error ? (outcome as RoundhouseError).code : text(outcome))
    bench.router.submit(plainCall(command, args.map(fromUtf8), 1_000), { receive })
  }

  it('is delivered after it was submitted, and is in flight until then', async () => {
    const error = new RoundhouseError('WRONG_TYPE', { actual: 'set', wanted: 'string' })
    const bench = new Bench()
      .lead(0, () => responded('here'))
      .lead(2, () => ({ ok: false, error, isDefinite: true }))
    const outcomes: string[] = []
    for (const shard of [0, 1, 2]) submit(bench, outcomes, 'APPEND', keyOn(shard), 'v')
    assert.deepEqual([outcomes, bench.router.callsInFlight], [[], 3])
    await new Promise(resolve => setImmediate(resolve))
    assert.deepEqual(outcomes.sort(), ['WRONG_TYPE', 'here', 'there'])
    const { callsInFlight, callBytes, failuresByCommand } = bench.router
    assert.deepEqual([callsInFlight, callBytes, [...failuresByCommand]], [0, 0, [['APPEND', 1]]])
  })

  it('is not parsed again, and counts the bytes of its statements', async () => {
    const bench = new Bench().lead(0, () => responded('here'))
    const parsed = parseCall('APPEND', [keyOn(0), 'value'].map(fromUtf8), commands)
    const running = execute(bench.router, { ...plainCall('APPEND', [], 1_000), parsed })
    assert.equal(bench.router.callBytes, keyOn(0).length + 'value'.length)
    assert.equal(text(await running), 'here')
  })

  it('does not start if it is invalid', () => {
    const bench = new Bench().lead(0, () => responded('here'))
    assert.throws(() => submit(bench, [], 'SET', keyOn(0)), { code: 'WRONG_ARITY' })
    assert.throws(() => submit(bench, [], 'NOSUCH', keyOn(0)), { code: 'UNKNOWN_COMMAND' })
    assert.deepEqual([bench.here, bench.router.callsInFlight], [[], 0])
  })
})

describe('a call for several shards', () => {
  // A read that is limited to some shards is no transaction.
  const scattered = { shards: new Set([0, 1, 2, 3]) }

  it('returns results in key order', async () => {
    const bench = new Bench()
    for (let shard = 0; shard < shardCount; shard++)
      bench.lead(shard, caller => {
        const keys = 'args' in caller ? caller.args : []
        return {
          ok: true,
          replies: [{ kind: 'list', items: keys.map(key => ({ value: fromUtf8(`of ${toUtf8(key)}`) })) }],
          index: 10 + shard,
        }
      })
    const keys = [keyOn(3), keyOn(0), keyOn(3, 'x'), keyOn(1), keyOn(0)]
    const { reply, revision } = await bench.run('MGET', keys, scattered)
    assert.ok(reply.kind === 'list')
    assert.deepEqual(
      reply.items.map(({ value }) => toUtf8(value!)),
      keys.map(key => `of ${key}`),
    )
    assert.equal(revision, 0, 'the revision of one shard says nothing about the keys of another')
    assert.equal(bench.here.length, 3, 'one part a shard')
  })

  it('is not split if its keys share a hash tag', async () => {
    const bench = new Bench()
    bench.lead(shardOfSlot(slotOf(fromUtf8('{t}')), shardCount), () => responded('OK'))
    assert.equal(text(await bench.run('MSET', ['{t}a', '1', '{t}b', '2'])), 'OK')
    assert.equal(bench.here.length, 1)
  })

  it('queries every shard, local and remote, and sums the results', async () => {
    const bench = new Bench().lead(0, () => ({
      ok: true,
      replies: [{ kind: 'count', count: 5 }],
      index: 1,
    }))
    bench.forwarded = async (_, call) => ({
      reply: { kind: 'count', count: call.shard! * 10 },
      revision: 7,
      lagMs: 0,
    })
    const { reply, revision } = await bench.run('DBSIZE', [])
    assert.deepEqual([reply, revision], [{ kind: 'count', count: 65 }, 0])
    assert.deepEqual(
      bench.remote.map(({ call }) => call.shard),
      [1, 2, 3],
    )
  })

  it('fails with the error of a failed part if it only reads', async () => {
    const bench = new Bench().lead(0, () => responded('v'))
    bench.lead(1, () => rejection(fail('OVERLOADED', { what: 'x', max: 1 })))
    await assert.rejects(bench.run('MGET', [keyOn(0), keyOn(1)], scattered), { code: 'OVERLOADED' })
  })

  it('has an unknown outcome if it writes and a part fails, because another part may have been applied', async () => {
    const bench = new Bench().lead(0, () => responded('OK'))
    bench.lead(1, () => rejection(fail('OVERLOADED', { what: 'x', max: 1 })))
    await assert.rejects(bench.run('KEY.RAISE', ['5']), { code: 'OUTCOME_UNKNOWN' })
  })
})

describe('a deletion in steps', () => {
  const left = (count: number): Settled => ({ ok: true, replies: [{ kind: 'count', count }], index: 1 })

  it('says that it must be repeated if it stops early, even if the failed step was not applied', async () => {
    const overloaded = rejection(fail('OVERLOADED', { what: 'x', max: 1 }))
    for (const failure of [overloaded, { ok: false, error: unknown(), isDefinite: false } as const]) {
      const bench = new Bench()
      for (const shard of [0, 1, 2]) bench.lead(shard, () => left(0))
      bench.lead(
        3,
        inTurn(
          () => left(5),
          () => failure,
        ),
      )
      await assert.rejects(bench.run('FLUSHALL', []), {
        code: 'OUTCOME_UNKNOWN',
        message: /FLUSHALL stopped early .*; it may have deleted only a part, so repeat it$/,
      })
    }
  })

  it('keeps an error that a repetition would not resolve', async () => {
    const bench = new Bench()
    for (let shard = 0; shard < shardCount; shard++)
      bench.lead(shard, () => rejection(invalid('FLUSHALL', 'x')))
    await assert.rejects(bench.run('FLUSHALL', []), { code: 'INVALID_ARGUMENT' })
  })
})

describe('a read across shards', () => {
  const page = (cursor: string, ...keys: string[]): Settled => ({
    ok: true,
    replies: [{ kind: 'list', items: keys.map(key => ({ key: fromUtf8(key) })), cursor: fromUtf8(cursor) }],
    index: 7,
  })
  const cursorOf = ({ reply }: CallResult) => (reply.kind === 'list' ? toUtf8(reply.cursor!) : reply.kind)
  const requested = (bench: Bench) =>
    bench.here.map(({ shard, caller }) => [shard, 'args' in caller && toUtf8(caller.args[0]!)])

  it('goes to the shard of its cursor, local or remote', async () => {
    const bench = new Bench().lead(2, () => page('2.YQ', 'a'))
    const full = await bench.run('SCAN', ['2.', 'COUNT', '1'])
    assert.deepEqual([cursorOf(full), full.revision, requested(bench)], ['2.YQ', 7, [[2, '2.']]])
    bench.forwarded = async () => ({
      reply: { kind: 'list', items: [], cursor: fromUtf8('1.Yg') },
      revision: 9,
      lagMs: 0,
    })
    assert.equal(cursorOf(await bench.run('SCAN', ['1.YQ'])), '1.Yg')
    assert.deepEqual(
      bench.remote.map(({ call }) => [call.command, call.shard, toUtf8(call.args[0]!)]),
      [['SCAN', 1, '1.YQ']],
    )
  })

  it('continues on the next shard until the page is full, and ends with the last shard', async () => {
    const bench = new Bench()
    for (let shard = 0; shard < shardCount; shard++)
      bench.lead(shard, () => page(`${shard + 1}.`, `${shard}`))
    const { reply } = await bench.run('SCAN', ['0', 'COUNT', '10'])
    assert.ok(reply.kind === 'list')
    assert.deepEqual(
      [reply.items.map(({ key }) => toUtf8(key!)), toUtf8(reply.cursor!)],
      [['0', '1', '2', '3'], '0'],
    )
    assert.deepEqual(requested(bench), [
      [0, '0'],
      [1, '1.'],
      [2, '2.'],
      [3, '3.'],
    ])
    assert.equal(cursorOf(await bench.run('SCAN', ['0', 'COUNT', '2'])), '2.')
  })

  it('is rejected if its cursor is from another cluster', async () => {
    const bench = new Bench().lead(0, () => page('1.'))
    await assert.rejects(bench.run('SCAN', ['4.']), { code: 'INVALID_ARGUMENT' })
    assert.deepEqual(bench.here, [])
  })

  it('stays within the timeout of one call', async () => {
    const bench = new Bench().lead(0, () => page('1.'))
    bench.candidates = []
    const startedMs = bench.clock.now()
    await assert.rejects(bench.run('SCAN', ['0']), { code: 'NO_LEADER' })
    assert.ok(bench.clock.now() - startedMs <= 1_000)
  })

  it('gives each page of KEYS the whole timeout, and stops when the caller has gone', async () => {
    const bench = new Bench()
    const pagesPerShard = 3
    bench.forwarded = async (_, { args, timeoutMs }) => {
      await sleep(bench.clock, Math.min(timeoutMs, 3_000))
      if (timeoutMs < 3_000) throw notLeader()
      const name = `${readElementCursor(args[1] ?? scanEnd)?.length ?? 0}`
      const cursor =
        Number(name) + 1 < pagesPerShard ? writeElementCursor(new Uint8Array(Number(name) + 1)) : scanEnd
      return { reply: { kind: 'list', items: [{ key: fromUtf8(name) }], cursor }, revision: 1, lagMs: 0 }
    }
    const { reply } = await bench.run('KEYS', ['*'], { timeoutMs: 5_000 })
    assert.equal(reply.kind === 'list' && reply.items.length, shardCount * pagesPerShard)
    const caller = new AbortController()
    const abandoned = bench.run('KEYS', ['*'], { timeoutMs: 5_000, signal: caller.signal })
    caller.abort()
    await assert.rejects(abandoned, { code: 'NOT_READY' })
    assert.equal(bench.remote.length, shardCount * pagesPerShard + 1)
  })

  it('counts the keys of all shards for a random key, and draws only from one that has some', async () => {
    const bench = new Bench()
    for (let shard = 0; shard < shardCount; shard++) {
      const size: Settled = { ok: true, replies: [{ kind: 'count', count: shard === 2 ? 1 : 0 }], index: 1 }
      let calls = 0
      bench.lead(shard, () => (shard === 2 && calls++ % 2 === 1 ? responded('k') : size))
    }
    for (let turn = 0; turn < 20; turn++) assert.equal(text(await bench.run('RANDOMKEY', [])), 'k')
    assert.equal(bench.here.length, 20 * (shardCount + 1))
  })
})

describe('a call with two keys in one entry', () => {
  it('goes to the shard of their slot', async () => {
    const bench = new Bench().lead(shardOfSlot(slotOf(fromUtf8('{t}')), shardCount), () => responded('OK'))
    assert.equal(text(await bench.run('RENAME', ['{t}a', '{t}b'])), 'OK')
    assert.equal(text(await bench.run('COPY', ['{t}a', '{t}b', 'REPLACE'])), 'OK')
    assert.deepEqual([bench.here.length, bench.remote.length], [2, 0])
  })
})

describe('a rejection', () => {
  it('is retried if nothing was appended', async () => {
    const respond = inTurn(
      () => rejection(notLeader()),
      () => rejection(fail('SHUTTING_DOWN', {})),
      () => responded('OK'),
    )
    const bench = new Bench().lead(0, respond)
    assert.equal(text(await bench.run('SET', [keyOn(0), 'v'])), 'OK')
    assert.deepEqual([bench.here.length, bench.router.counters.retried], [3, 2])
  })

  it('by a peer sends the call to the next possible leader', async () => {
    const bench = new Bench()
    bench.forwarded = async address => {
      if (address === 'node2:peers') throw fail('HOP_LIMIT', { shard: 0 })
      return result('found')
    }
    assert.equal(text(await bench.run('SET', [keyOn(0), 'v'])), 'found')
    assert.deepEqual(
      bench.remote.map(({ address }) => address),
      ['node2:peers', 'node3:peers'],
    )
  })

  it('by the command itself is final', async () => {
    for (const error of [
      fail('WRONG_TYPE', { actual: 'hash', wanted: 'string' }),
      fail('OVERLOADED', { what: 'x', max: 1 }),
      fail('SESSION_STALE', { sequence: 1, ackedBelow: 2 }),
    ]) {
      const bench = new Bench().lead(0, () => rejection(error))
      await assert.rejects(bench.run('SET', [keyOn(0), 'v'], { session }), { code: error.code })
      assert.equal(bench.here.length, 1)
    }
  })

  it('that lasts until the timeout reports that the shard has no leader', async () => {
    const bench = new Bench().lead(0, () => rejection(notLeader()))
    await assert.rejects(bench.run('SET', [keyOn(0), 'v']), {
      code: 'NO_LEADER',
      facts: { shard: 0, waitedMs: 1_000 },
    })
    assert.ok(bench.here.length > 5, 'it was tried again')
    assert.ok(bench.here.length < 50, 'with pauses')
  })

  it('is not retried so late that the attempt would time out with an unknown outcome', async () => {
    for (let timeoutMs = 500; timeoutMs < 700; timeoutMs += 20) {
      let lastMs = 0
      const bench: Bench = new Bench().lead(0, () => {
        lastMs = bench.clock.now()
        return rejection(notLeader())
      })
      await assert.rejects(bench.run('SET', [keyOn(0), 'v'], { timeoutMs }), { code: 'NO_LEADER' })
      assert.ok(lastMs > 0 && timeoutMs - lastMs >= 100, `an attempt at ${lastMs} of ${timeoutMs} ms`)
    }
  })

  it('is not retried after the caller has disconnected', async () => {
    const abort = new AbortController()
    const bench = new Bench().lead(0, () => {
      abort.abort()
      return rejection(notLeader())
    })
    await assert.rejects(bench.run('SET', [keyOn(0), 'v'], { signal: abort.signal }))
    assert.equal(bench.here.length, 1)
  })

  it('is returned at once, without waiting, if this node cannot reach a quorum', async () => {
    const bench = new Bench()
    bench.hasQuorum = false
    const error = await bench.run('GET', [keyOn(1)]).catch((each: RoundhouseError) => each)
    assert.match((error as Error).message, /^CLUSTERDOWN shard 1 has no leader that this node can reach/)
    assert.deepEqual([(error as RoundhouseError).code, bench.remote, bench.clock.now()], ['NO_LEADER', [], 0])
  })

  it('names the leader if the call must not be forwarded', async () => {
    const bench = new Bench()
    await assert.rejects(bench.run('GET', [keyOn(1)], { forward: false }), {
      code: 'NOT_LEADER',
      facts: { shard: 1, leader: 'node2', address: 'node2:clients' },
    })
    bench.candidates = []
    await assert.rejects(bench.run('GET', [keyOn(1)], { forward: false }), {
      code: 'NOT_LEADER',
      facts: { shard: 1, leader: null, address: null },
    })
    assert.deepEqual(bench.remote, [])
  })

  it('ends a call that was forwarded to a node that is not the leader', async () => {
    const bench = new Bench()
    await assert.rejects(bench.run('GET', [keyOn(1)], { hops: 1, forward: false }), { code: 'HOP_LIMIT' })
    assert.deepEqual(bench.remote, [])
  })

  it('from an unreachable peer reports that the shard has no leader, if no other node leads', async () => {
    const bench = new Bench()
    bench.candidates = ['lost']
    await assert.rejects(bench.run('GET', [keyOn(1)]), { code: 'NO_LEADER' })
  })
})

describe('an unknown outcome', () => {
  it('of a write without a session is final, because a retry might apply it twice', async () => {
    const bench = new Bench().lead(0, () => ({ ok: false, error: unknown(), isDefinite: false }))
    await assert.rejects(bench.run('SET', [keyOn(0), 'v']), { code: 'OUTCOME_UNKNOWN' })
    assert.equal(bench.here.length, 1)
  })

  it('of a write with a session is retried, because the session deduplicates it', async () => {
    const respond = inTurn<Settled>(
      () => ({ ok: false, error: unknown(), isDefinite: false }),
      () => responded('OK'),
    )
    const bench = new Bench().lead(0, respond)
    assert.equal(text(await bench.run('SET', [keyOn(0), 'v'], { session })), 'OK')
    assert.equal(bench.here.length, 2)
  })

  it('of a forwarded read is retried', async () => {
    const bench = new Bench()
    const respond = inTurn<Promise<CallResult>>(
      () => Promise.reject(fail('DEADLINE', { afterMs: 1, what: 'x' })),
      () => Promise.resolve(result('v')),
    )
    bench.forwarded = respond
    assert.equal(text(await bench.run('GET', [keyOn(0)])), 'v')
  })

  it('of a forwarded write without a session is final', async () => {
    const bench = new Bench()
    bench.forwarded = () => Promise.reject(fail('DEADLINE', { afterMs: 1, what: 'x' }))
    await assert.rejects(bench.run('SET', [keyOn(0), 'v']), { code: 'DEADLINE' })
    assert.equal(bench.remote.length, 1)
  })

  it('is awaited beyond the timeout only while the leader reports that the shard is busy', async () => {
    const bench = new Bench()
    bench.forwarded = () => new Promise(() => {})
    const errors: unknown[] = []
    bench.run('SET', [keyOn(1), 'v'], { timeoutMs: 5_000 }).catch(error => errors.push(error.code))
    bench.isBusy = true
    await bench.pass(31_000)
    const slowReport = deferred<boolean>()
    bench.isBusy = slowReport.promise
    await bench.pass(4_500)
    assert.deepEqual(errors, [])
    slowReport.resolve(false)
    await bench.pass(8_000)
    assert.deepEqual(errors, ['DEADLINE'])
    assert.equal(bench.remote.length, 1)
  })

  it('is awaited from a busy leader only while that holds a call of this age', async () => {
    for (const isHeld of [true, false]) {
      const bench = new Bench()
      bench.forwarded = () => new Promise(() => {})
      bench.isBusy = true
      bench.oldestMs = () => (isHeld ? bench.clock.now() : 100)
      const errors: unknown[] = []
      bench.run('SET', [keyOn(1), 'v'], { timeoutMs: 5_000 }).catch(error => errors.push(error.code))
      await bench.pass(10_000)
      assert.deepEqual(errors, isHeld ? [] : ['DEADLINE'])
    }
  })

  for (const [isAlive, what] of [
    [true, 'is awaited for as long as the large calls to its node can take to send'],
    [false, 'is not awaited for large calls to a node that responds to nothing'],
  ] as const)
    it(what, async () => {
      const bench = new Bench()
      bench.forwarded = () => new Promise(() => {})
      if (!isAlive) bench.isBusy = new Promise(() => {})
      const errors: unknown[] = []
      for (const [shard, value] of [
        [1, 'v'],
        [2, 'v'.repeat(4 * 2 ** 20)],
      ] as const)
        bench.run('SET', [keyOn(shard), value], { timeoutMs: 5_000 }).catch(error => errors.push(error.code))
      await bench.pass(isAlive ? 20_000 : 4_500)
      assert.deepEqual(errors, [])
      await bench.pass(isAlive ? 6_000 : 1_000)
      assert.deepEqual(errors, ['DEADLINE', 'DEADLINE'])
    })

  it('is awaited while earlier calls to other shards of its node complete, but not while later ones pass it', async () => {
    const bench = new Bench()
    const responders: (() => void)[] = []
    bench.forwarded = () => new Promise(resolve => responders.push(() => resolve(result('there'))))
    const errors: unknown[] = []
    const set = (shard: number) =>
      void bench.run('SET', [keyOn(shard), 'v'], { timeoutMs: 5_000 }).catch(error => errors.push(error.code))
    for (const shard of [1, 2, 1, 2, 1, 3]) set(shard)
    for (let i = 0; i < 5; i++) {
      await bench.pass(4_000)
      responders[i]!()
    }
    await bench.pass(4_000)
    assert.deepEqual(errors, [])
    for (let i = 0; i < 12; i++) {
      set(1)
      await bench.pass(1_000)
      responders.at(-1)!()
    }
    assert.deepEqual(errors, ['DEADLINE'])
  })

  it('does not use up the timeout of the calls that wait behind it', async t => {
    t.after(withoutBundles())
    const bench = new Bench()
    bench.forwarded = () => new Promise(resolve => bench.clock.after(400, () => resolve(result('there'))))
    const order = new CallOrder()
    const calls = Array.from({ length: 30 }, () =>
      bench.run('SET', [keyOn(1), 'v'], { order, timeoutMs: 5_000 }),
    )
    assert.deepEqual(new Set((await Promise.all(calls)).map(text)), new Set(['there']))
    assert.equal(bench.clock.now(), 12_000)
  })

  it('does not shorten the timeout that the next call is forwarded with', async t => {
    t.after(withoutBundles())
    const bench = new Bench()
    bench.forwarded = () => new Promise(resolve => bench.clock.after(4_999, () => resolve(result('there'))))
    const order = new CallOrder()
    await Promise.all([1, 2].map(() => bench.run('SET', [keyOn(1), 'v'], { order, timeoutMs: 5_000 })))
    assert.deepEqual(
      bench.remote.map(({ call }) => call.timeoutMs),
      [5_000, 5_000],
    )
  })

  it('is not awaited once another node leads, and only repeatable calls go to the new leader', async () => {
    const bench = new Bench()
    bench.forwarded = address =>
      address === 'node2:peers' ? new Promise(() => {}) : Promise.resolve(result('there'))
    const session = { id: new Uint8Array(16), sequence: 1, ackedBelow: 0 }
    const calls = [
      bench.run('GET', [keyOn(1)]),
      bench.run('SET', [keyOn(1), 'v'], { session }),
      bench.run('SET', [keyOn(1), 'w']),
    ]
    let isOver = false
    void calls[2]!.then(() => {
      isOver = true
    })
    bench.router.shards.forwarded.review()
    await new Promise<void>(resolve => void bench.clock.after(400, resolve))
    bench.router.shards.forwarded.review()
    assert.equal(bench.remote.length, 3)
    bench.candidates = ['node3', 'node2']
    bench.router.shards.forwarded.review()
    await Promise.all(calls.slice(0, 2))
    assert.deepEqual(
      bench.remote
        .slice(3)
        .map(({ address, call: { command } }) => [address, command])
        .sort(),
      [
        ['node3:peers', 'GET'],
        ['node3:peers', 'SET'],
      ],
    )
    assert.equal(isOver, false)
  })

  it('is awaited from a former leader for one timeout, even if the new leader is busy', async () => {
    const bench = new Bench()
    bench.forwarded = () => new Promise(() => {})
    let error: unknown = null
    bench.run('SET', [keyOn(1), 'v'], { timeoutMs: 5_000 }).catch(reason => (error = reason))
    await bench.pass(1_000)
    bench.candidates = ['node3', 'node2']
    for (let ms = 0; ms < 7_000; ms += 500) {
      if (ms === 5_000) assert.equal(error, null)
      bench.router.shards.busy.note(1)
      await bench.pass(500)
    }
    assert.ok(hasCode(error, 'DEADLINE'))
  })

  it('is not awaited after an election if the call was sent to a guessed leader', async () => {
    const bench = new Bench()
    bench.forwarded = address => {
      if (address === 'node3:peers') return new Promise(() => {})
      return bench.leaderTerm === 0 ? Promise.reject(notLeader()) : Promise.resolve(result('there'))
    }
    const call = bench.run('GET', [keyOn(1)])
    const pass = (ms: number) => new Promise<void>(resolve => void bench.clock.after(ms, resolve))
    for (let i = 0; i < 10 && bench.remote.length < 2; i++) await pass(10)
    await pass(400)
    bench.router.shards.forwarded.review()
    assert.deepEqual(
      bench.remote.map(({ address }) => address),
      ['node2:peers', 'node3:peers'],
    )
    bench.leaderTerm = 2
    bench.router.shards.forwarded.review()
    assert.equal(text(await call), 'there')
    assert.equal(bench.remote.length, 3)
  })

  it('stays unknown if later attempts are rejected before they start', async () => {
    for (const later of [notLeader(), fail('OVERLOADED', { what: 'x', max: 1 }), fail('SHUTTING_DOWN', {})]) {
      const respond = inTurn<Settled>(
        () => ({ ok: false, error: unknown(), isDefinite: false }),
        () => rejection(later),
      )
      const bench = new Bench().lead(0, respond)
      await assert.rejects(
        bench.run('SET', [keyOn(0), 'v'], { session }),
        { code: 'OUTCOME_UNKNOWN' },
        `${later.code} does not undo it`,
      )
    }
  })

  it('becomes known when a later attempt gets the reply of the command itself', async () => {
    const respond = inTurn<Settled>(
      () => ({ ok: false, error: unknown(), isDefinite: false }),
      () => rejection(fail('WRONG_TYPE', { actual: 'hash', wanted: 'string' })),
    )
    const bench = new Bench().lead(0, respond)
    await assert.rejects(bench.run('SET', [keyOn(0), 'v'], { session }), { code: 'WRONG_TYPE' })
  })
})

describe('a stale read', () => {
  const stale = { reply: { kind: 'value', value: fromUtf8('old') }, index: 4, lagMs: 70 } as const

  it('is served by any local replica', async () => {
    const bench = new Bench().hold(0, { readStale: () => stale })
    assert.deepEqual(await bench.run('GET', [keyOn(0)], { read: 'stale' }), {
      ...result('old', 4),
      lagMs: 70,
    })
    assert.deepEqual([bench.here, bench.remote], [[], []])
  })

  it('that waits for the disk is overtaken by the reads of other connections, but not of its own', async () => {
    let index = 0
    const bench = new Bench().hold(0, { readStale: () => ({ ...stale, index: ++index }) })
    const loads: ((isLong: boolean) => void)[] = []
    bench.prefetcher.isCold = () => loads.length === 0
    bench.prefetcher.read = (_, __, done) => loads.length === 0 && loads.push(done) > 0
    const [own, other] = [new CallOrder(), new CallOrder()]
    const reads = [own, own, other].map(order => bench.run('GET', [keyOn(0)], { read: 'stale', order }))
    await reads[2]
    loads[0]!(false)
    assert.deepEqual(
      (await Promise.all(reads)).map(({ revision }) => revision),
      [2, 3, 1],
    )
  })

  it('fails at its deadline if the disk does not respond', async () => {
    const bench = new Bench().hold(0, { readStale: () => stale })
    bench.prefetcher.isCold = bench.prefetcher.read = () => true
    await assert.rejects(bench.run('GET', [keyOn(0)], { read: 'stale' }), { code: 'NOT_READY' })
  })

  it('waits for a replica that has just started', async () => {
    const readStale = inTurn(
      () => {
        throw fail('NOT_READY', { why: 'x' })
      },
      () => stale,
    )
    const bench = new Bench().hold(0, { readStale })
    assert.equal(text(await bench.run('GET', [keyOn(0)], { read: 'stale' })), 'old')
  })

  it('goes to another node if the local replica is missing or quarantined', async () => {
    const bench = new Bench().hold(1, { halted: 'rot', readStale: () => stale })
    assert.equal(text(await bench.run('GET', [keyOn(0)], { read: 'stale' })), 'there')
    assert.equal(text(await bench.run('GET', [keyOn(1)], { read: 'stale' })), 'there')
  })

  it('across several shards is as stale as its oldest part', async () => {
    const bench = new Bench()
    const part = (lagMs: number) => () => ({
      reply: { kind: 'count', count: 1 } as const,
      index: 1,
      lagMs,
    })
    for (const [shard, lagMs] of [10, 400, 0, 30].entries()) bench.hold(shard, { readStale: part(lagMs) })
    assert.equal((await bench.run('DBSIZE', [], { read: 'stale' })).lagMs, 400)
  })
})

/** A full run checks the real limit on calls in flight. */
function scaledCallsMax(t: TestContext): number {
  if (!isFull) t.after(setLimits(new Map([['cluster/node/router:callsMax', 500]])))
  return scale(500, 20_000)
}

describe('a node under load', () => {
  for (const [where, read] of [
    ['here', 'linearizable'],
    ['at another node', 'linearizable'],
    ['here', 'stale'],
  ] as const)
    it(`repeats a ${read} read ${where} whose large reply does not fit, once responses have left`, async () => {
      const bench = new Bench()
      const large = result('v'.repeat(replyLimits.largeBytes))
      let runs = 0
      const counted = <Result>(value: Result) => {
        runs++
        return value
      }
      bench.forwarded = async () => counted(large)
      if (where === 'here') {
        const readStale = () => counted({ reply: large.reply, index: 1, lagMs: 0 })
        bench.hold(1, { isLeader: true, readStale }, () =>
          counted({ ok: true, replies: [large.reply], index: 1 }),
        )
      }
      bench.clock.after = () => () => {}
      const { replies } = bench.router.shards
      replies.charge(replyLimits.bytesMax)
      const running = bench.run('GET', [keyOn(1)], { read, trace: new Trace() })
      await new Promise(resolve => setImmediate(resolve))
      assert.deepEqual([runs, replies.hasWaiting], [1, true])
      replies.charge(-replyLimits.bytesMax)
      assert.deepEqual([(await running).reply, runs], [large.reply, 2])
    })

  it('rejects calls beyond its limit at once, and accepts them again as others complete', async t => {
    const callsMax = scaledCallsMax(t)
    const bench = new Bench().lead(0, () => null)
    const key = keyOn(0)
    const waiting = Array.from({ length: callsMax }, () => bench.run('GET', [key]))
    await assert.rejects(bench.run('GET', [key]), { code: 'OVERLOADED' })
    assert.equal(bench.router.counters.rejected, 1)
    for (const { caller } of bench.here) caller.settle(responded('v'))
    await Promise.all(waiting)
    bench.lead(0, () => responded('v'))
    assert.equal(text(await bench.run('GET', [key])), 'v')
  })

  it('rejects bytes beyond its limit', async () => {
    const bench = new Bench().lead(0, () => null)
    const megabyte = new Uint8Array(1024 * 1024)
    const waiting = Array.from({ length: 255 }, () => bench.run('SET', [keyOn(0), megabyte]))
    await assert.rejects(
      Promise.all([bench.run('SET', [keyOn(0), megabyte]), bench.run('SET', [keyOn(0), megabyte])]),
      { code: 'OVERLOADED' },
    )
    for (const { caller } of bench.here) caller.settle(responded('OK'))
    await Promise.all(waiting)
  })

  it('counts a failed call as completed', async t => {
    const callsMax = scaledCallsMax(t)
    const bench = new Bench().lead(0, () => rejection(fail('WRONG_TYPE', { actual: 'a', wanted: 'b' })))
    for (let i = 0; i <= callsMax; i++)
      await assert.rejects(bench.run('GET', [keyOn(0)]), { code: 'WRONG_TYPE' })
  })
})

describe('the calls of one stream', () => {
  it('run sequentially on a shard with a remote leader', async t => {
    t.after(withoutBundles())
    const bench = new Bench()
    const order = new CallOrder()
    const first = deferred<CallResult>()
    bench.forwarded = inTurn(
      () => first.promise,
      () => Promise.resolve(result('second')),
    )
    const key = keyOn(1)
    const calls = [bench.run('SET', [key, '1'], { order }), bench.run('SET', [key, '2'], { order })]
    await new Promise<void>(resolve => setImmediate(resolve))
    assert.equal(bench.remote.length, 1)
    first.resolve(result('first'))
    assert.deepEqual((await Promise.all(calls)).map(text), ['first', 'second'])
  })

  it('are not sent if their caller disconnected or they timed out while queued', async () => {
    const bench = new Bench()
    const order = new CallOrder()
    const first = deferred<CallResult>()
    bench.forwarded = () => first.promise
    const abort = new AbortController()
    const key = keyOn(1)
    const calls = [
      bench.run('SET', [key, '1'], { order }),
      bench.run('SET', [key, '2'], { order, signal: abort.signal }),
      bench.run('SET', [key, '3'], { order, timeoutMs: 20 }),
      bench.run('SET', [key, '4'], { order }),
    ]
    abort.abort()
    await new Promise<void>(resolve => void bench.clock.after(30, resolve))
    first.resolve(result('first'))
    const outcomes = await Promise.allSettled(calls)
    assert.deepEqual(
      outcomes.map(each => (each.status === 'fulfilled' ? 'done' : (each.reason as { code: string }).code)),
      ['done', 'NOT_READY', 'NOT_READY', 'done'],
    )
    assert.deepEqual(
      bench.remote.map(({ call }) => toUtf8(call.args[1]!)),
      ['1', '4'],
    )
  })

  it('are not resent if their caller disconnected during the backoff', async () => {
    const bench = new Bench()
    const abort = new AbortController()
    bench.forwarded = () => {
      bench.clock.after(1, () => abort.abort())
      return Promise.reject(notLeader())
    }
    await assert.rejects(bench.run('SET', [keyOn(1), 'v'], { signal: abort.signal }))
    assert.equal(bench.remote.length, 1)
  })

  it('are pipelined if this node leads, but a read waits for the writes before it', async () => {
    const bench = new Bench().lead(0, () => null)
    const order = new CallOrder()
    const key = keyOn(0)
    const calls = [
      bench.run('SET', [key, '1'], { order }),
      bench.run('SET', [key, '2'], { order }),
      bench.run('GET', [key], { order }),
    ]
    await new Promise<void>(resolve => setImmediate(resolve))
    assert.equal(bench.here.length, 2)
    for (const { caller } of bench.here) caller.settle(responded('OK'))
    await new Promise<void>(resolve => setImmediate(resolve))
    assert.equal(bench.here.length, 3)
    bench.here[2]!.caller.settle(responded('2'))
    assert.deepEqual((await Promise.all(calls)).map(text), ['OK', 'OK', '2'])
  })

  for (const error of [
    notLeader(),
    fail('OVERLOADED', { what: 'bytes', max: 1 }),
    invalid('value', 'a number'),
  ])
    it(`in a chain ${error.kind === 'invalid' ? 'continue' : 'do not start'} behind ${error.code}`, async () => {
      const bench = new Bench().lead(0, () => null)
      const chained = { order: new CallOrder(), chain: new CallChain(), forward: false }
      const calls = ['1', '2'].map(value => bench.run('SET', [keyOn(0), value], chained))
      const [first, second] = bench.here.map(({ caller }) => caller as Write) as [Write, Write]
      // The replica takes the second write without a pause, and as the leader.
      bench.hold(0, { isLeader: error.code !== 'NOT_LEADER' })
      first.settle(rejection(error))
      bench.lead(0, () => responded('OK'))
      if (!withdraw(second)) second.settle(responded('OK'))
      const outcomes = (await Promise.allSettled(calls)).map(({ status }) => status)
      assert.deepEqual(outcomes, ['rejected', error.kind === 'invalid' ? 'fulfilled' : 'rejected'])
      assert.equal(bench.here.length, 2)
    })

  it('wait in order behind one that is retried', async () => {
    const bench = new Bench()
    const order = new CallOrder()
    const key = keyOn(0)
    const seen: string[] = []
    bench.lead(0, caller => {
      const value = 'operations' in caller ? toUtf8(caller.operations[0]!.args[1]!) : ''
      // A leadership change rejects all later writes as well. Here it does so for a short time.
      if (bench.clock.now() < 30) return rejection(notLeader())
      seen.push(value)
      return responded(value)
    })
    const calls = ['1', '2', '3', '4'].map(value => bench.run('SET', [key, value], { order }))
    await Promise.all(calls)
    assert.deepEqual(seen, ['1', '2', '3', '4'])
  })
})

describe('a write with very many arguments', () => {
  const members = new Array<Bytes>(limits.argumentsMax).fill(fromUtf8('m'))

  it('travels packed, and keeps its position in its stream', async () => {
    const bench = new Bench().lead(0, () => responded('OK'))
    const [key, order] = [keyOn(0), new CallOrder()]
    await Promise.all([bench.run('SADD', [key, ...members], { order }), bench.run('DEL', [key], { order })])
    const sent = bench.here.map(({ caller }) => (caller as Write).operations[0]!)
    assert.deepEqual(
      sent.map(({ command, args }) => [command, args.length]),
      [
        ['KEY.PACKED', 3],
        ['DEL', 1],
      ],
    )
  })

  it('is dropped like the calls before it if its caller has gone', async () => {
    const bench = new Bench().lead(0, () => responded('OK'))
    const caller = new AbortController()
    const write = bench.run('SADD', [keyOn(0), ...members], { order: new CallOrder(), signal: caller.signal })
    caller.abort()
    await assert.rejects(write, { code: 'NOT_READY' })
    assert.equal(bench.here.length, 0)
  })

  it('has one reply for each command of a transaction, even if a session has stored none', async () => {
    const bench = new Bench()
    bench.forwarded = async () => ({ reply: { kind: 'success', success: true }, revision: 1, lagMs: 0 })
    const key = fromUtf8('k')
    const operations = [
      { command: 'SADD', args: [key, ...members] },
      { command: 'GET', args: [key] },
    ]
    const { reply } = await bench.run('KEY.EXEC', atomicArgs(key, operations))
    assert.equal(repliesOf(reply).length, 2)
  })
})

describe('writes of one stream and session to a shard with a remote leader', () => {
  /** Two nodes. The second one leads and records the values of the writes that it accepts. */
  function pair(respond: (value: string) => Settled = responded) {
    const [bench, leader, order] = [new Bench(), new Bench(), new CallOrder()]
    const accepted: string[] = []
    leader.lead(1, caller => {
      if (!('operations' in caller)) return responded(accepted.join(''))
      if (withdraw(caller)) return null
      if (caller.isRead === true) return responded(accepted.join(''))
      const value = toUtf8(caller.operations[0]!.args[1]!)
      const settled = respond(value)
      if (settled.ok) accepted.push(value)
      return settled
    })
    const deliver = (call: Call) =>
      call.command === bundleCommand ? leader.router.shards.serveBundle(call) : execute(leader.router, call)
    bench.forwarded = (_, call) => deliver(call)
    const send = (values: Iterable<string>) =>
      Promise.all(
        Array.from(values, (value, i) =>
          (value === '?'
            ? bench.run('GET', [keyOn(1)], { order })
            : bench.run('SET', [keyOn(1), value], {
                order,
                session: { ...session, sequence: i + 1 },
                timeoutMs: 5_000,
              })
          ).then(text, (error: RoundhouseError) => error.code),
        ),
      )
    return { bench, accepted, deliver, send, sent: () => bench.remote.map(({ call }) => call.command) }
  }

  it('are bundled with the reads between them, and each gets its own reply', async () => {
    const { send, sent } = pair()
    assert.deepEqual(await send('abc?de'), ['a', 'b', 'c', 'abc', 'd', 'e'])
    assert.deepEqual(sent(), [bundleCommand])
  })

  it('are sent in bundles of limited size', async () => {
    const { send, sent } = pair()
    await send('x'.repeat(2 * bundleLimits.callsMax + 1))
    assert.deepEqual(sent(), [bundleCommand, bundleCommand, 'SET'])
  })

  it('do not overtake one that is rejected and retried', async () => {
    const second = inTurn(
      () => rejection(notLeader()),
      () => responded('b'),
    )
    const { send, accepted } = pair(value => (value === 'b' ? second() : responded(value)))
    assert.deepEqual(await send('abcd'), [...'abcd'])
    assert.deepEqual(accepted, [...'abcd'])
  })

  /** Sends the writes to the local replica, which then loses its leadership and rejects them all. */
  async function sendToDeposed({ bench, send }: ReturnType<typeof pair>, values: string) {
    bench.lead(1, () => null)
    const replies = send(values)
    await new Promise(setImmediate)
    bench.hold(1, {})
    for (const { caller } of bench.here) caller.settle(rejection(notLeader()))
    return replies
  }

  it('are bundled if they were first pipelined to a local leader', async () => {
    const nodes = pair()
    const values = 'abcdefgh'.repeat(bundleLimits.callsMax / 4)
    assert.deepEqual(await sendToDeposed(nodes, values), [...values])
    assert.equal(nodes.accepted.join(''), values)
    assert.deepEqual(nodes.sent(), [bundleCommand, bundleCommand])
  })

  it('all have an unknown outcome if the response to the bundle of their retries was lost', async () => {
    const nodes = pair()
    nodes.bench.forwarded = inTurn(
      () => Promise.reject(unknown()),
      () => Promise.reject(notLeader()),
    )
    assert.deepEqual(await sendToDeposed(nodes, 'abc'), Array(3).fill('OUTCOME_UNKNOWN'))
  })

  it('do not time out while their retries proceed one by one', async t => {
    t.after(withoutBundles())
    const nodes = pair()
    nodes.bench.forwarded = (_, call) => sleep(nodes.bench.clock, 100).then(() => nodes.deliver(call))
    const values = 'abcdefgh'.repeat(10)
    assert.deepEqual(await sendToDeposed(nodes, values), [...values])
  })

  it('continue after one that is permanently rejected', async () => {
    const { send } = pair(value =>
      value === 'b' ? rejection(fail('DISK_FULL', { shard: 1 })) : responded(value),
    )
    assert.deepEqual(await send('abc'), ['a', 'DISK_FULL', 'c'])
  })

  it('all have an unknown outcome if the response was lost and no leader is found', async () => {
    const { bench, send } = pair()
    bench.forwarded = inTurn(
      () => Promise.reject(unknown()),
      () => Promise.reject(notLeader()),
    )
    assert.deepEqual(await send('abc'), Array(3).fill('OUTCOME_UNKNOWN'))
  })

  it('are resent if their replies did not fit into the response', async () => {
    const { send, sent } = pair(value => responded(value.repeat(responseBytesMax)))
    assert.deepEqual(
      (await send('ab')).map(reply => reply?.at(-1)),
      ['a', 'b'],
    )
    assert.deepEqual(sent(), [bundleCommand, 'SET'])
  })
})

describe('a write that may have been applied', () => {
  it('keeps its unknown outcome if the next leader runs a release that lacks its command', async () => {
    const bench = new Bench()
    bench.forwarded = inTurn(
      () => Promise.reject(unknown()),
      () => Promise.reject(fail('UNKNOWN_COMMAND', { command: 'SET' })),
    )
    await assert.rejects(bench.run('SET', [keyOn(1), 'v'], { session }), { code: 'OUTCOME_UNKNOWN' })
  })
})
