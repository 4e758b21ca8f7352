import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { fromUtf8, toUtf8 } from '../../../../src/base/lib/bytes.ts'
import { encodeConfiguration, noConfState } from '../../../../src/cluster/shard/replica/configuration.ts'
import type { Replica } from '../../../../src/cluster/shard/replica/replica.ts'
import type { Settled } from '../../../../src/cluster/shard/writes/proposal.ts'
import { encodeEnvelope } from '../../../../src/core/commands/machine/envelope.ts'
import { commands } from '../../../../src/core/commands/table.ts'
import { encodeRecord } from '../../../../src/core/keyspace/streams/record.ts'
import { draft, type Entry, type Message, type MessageKind } from '../../../../src/core/raft/types.ts'
import { SimCluster, type SimMachine } from '../../../sim/sim-cluster.ts'
import { SingleHost } from '../single-host.ts'

/** The election timeout of the simulated cluster: 20 ticks of 50 ms. */
const electionMs = 1_000

async function three(seed: number): Promise<SimCluster> {
  const cluster = new SimCluster(seed, { shardCount: 1 })
  assert.ok(await cluster.boot(3), JSON.stringify(cluster.describe()))
  return cluster
}

const replicaOf = (machine: SimMachine): Replica => machine.node!.host.group(0)!
const run = (cluster: SimCluster, ms: number, isDone?: () => boolean) =>
  cluster.world.run(cluster.world.nowMs + ms, isDone)
const leaderOf = ({ machines }: SimCluster) => machines.find(machine => replicaOf(machine).isLeader)
const others = ({ machines }: SimCluster, not: SimMachine) => machines.filter(machine => machine !== not)

/** Proposes SET key value. The returned list receives the outcome. */
function put(machine: SimMachine, key: string): Settled[] {
  const reported: Settled[] = []
  replicaOf(machine).enqueueWrite({
    operations: [{ command: 'SET', args: [fromUtf8(key), fromUtf8('v')] }],
    session: null,
    deadline: machine.clock.now() + 60_000,
    settle: result => void reported.push(result),
  })
  machine.node!.host.touch(replicaOf(machine))
  return reported
}

function valueAt(machine: SimMachine, key: string): string | null {
  const reply = replicaOf(machine).peek(commands.get('GET')!, [fromUtf8(key)])
  return reply?.kind === 'value' ? toUtf8(reply.value) : null
}

async function written(cluster: SimCluster, key: string): Promise<void> {
  for (let attempt = 1; ; attempt++) {
    assert.ok(await run(cluster, 10_000, () => leaderOf(cluster) !== undefined))
    const reported = put(leaderOf(cluster)!, key)
    assert.ok(await run(cluster, 10_000, () => reported.length > 0), `SET ${key} is not answered`)
    if (reported[0]!.ok) return
    // The previous leader may not know yet that it was deposed. It then rejects the write without appending it.
    assert.ok(reported[0]!.isDefinite && attempt < 10, JSON.stringify(reported[0]))
    await run(cluster, 50)
  }
}

describe('the journal write latency', () => {
  it('is reported during a write, and is zero without recent writes', async () => {
    const cluster = await three(1)
    await written(cluster, 'before')
    await run(cluster, 5_000)
    const leader = leaderOf(cluster)!
    const { host } = leader.node!
    assert.equal(host.syncMs, 0)
    leader.disk.stall()
    put(leader, 'key')
    await run(cluster, 300)
    assert.ok(host.syncMs > 250 && host.syncMs <= 300, `${host.syncMs} ms`)
    leader.disk.unstall()
    await run(cluster, 5_000)
    assert.equal(host.syncMs, 0)
  })
})

describe('a leader whose disk hangs', () => {
  it('hands over within the election timeout without disruption, and follows once the disk recovers', async () => {
    for (const seed of [1, 2, 3]) {
      const cluster = await three(seed)
      await written(cluster, 'before')
      const hung = leaderOf(cluster)!
      const { term } = replicaOf(hung).raft
      hung.disk.stall()
      const waiting = put(hung, 'waiting')
      const started = cluster.world.nowMs
      const isMoved = () => others(cluster, hung).some(machine => replicaOf(machine).isLeader)
      assert.ok(await run(cluster, 10_000, isMoved), 'nobody else leads')
      const tookMs = cluster.world.nowMs - started
      assert.ok(tookMs < electionMs, `it took ${tookMs} ms`)
      assert.equal(hung.node!.host.isDiskHung, true)
      await written(cluster, 'meanwhile')
      await run(cluster, 30 * electionMs)
      const heir = leaderOf(cluster)!
      assert.notEqual(heir, hung)
      // The handover causes the only election. The replica that cannot write does not campaign.
      assert.equal(replicaOf(heir).raft.term, term + 1)
      assert.equal(waiting.length, 0, 'nobody here can know what became of it')

      hung.disk.unstall()
      assert.ok(await run(cluster, 10_000, () => valueAt(hung, 'meanwhile') === 'v'))
      assert.equal(hung.node!.host.isDiskHung, false)
      // The write had already reached the other replicas, so it is applied once and acknowledged.
      assert.ok(await run(cluster, 10_000, () => waiting.length > 0))
      assert.equal(waiting[0]!.ok, true)
      assert.equal(replicaOf(leaderOf(cluster)!).raft.term, term + 1)
      assert.deepEqual(cluster.violations, [])
    }
  })

  it('steps down when no follower is known to have caught up', async () => {
    const cluster = await three(4)
    await written(cluster, 'before')
    const hung = leaderOf(cluster)!
    for (const follower of others(cluster, hung)) follower.disk.stall()
    for (let more = 0; more < 1_100; more++) put(hung, `k${more}`)
    await run(cluster, 200)
    hung.disk.stall()
    put(hung, 'more')
    assert.ok(await run(cluster, 3 * electionMs, () => !replicaOf(hung).isLeader))
    for (const machine of cluster.machines) machine.disk.unstall()
    await written(cluster, 'after')
  })

  it('leads again at once after a restart if it is the only voter', async () => {
    const host = new SingleHost()
    host.start()
    await host.found(3, 7)
    assert.equal((await host.put(7, 'k', 'v')).ok, true)
    await host.restart()
    assert.ok(await host.run(electionMs / 4, () => host.host.replica(7)!.isLeader))
  })

  it('keeps leading if it is the only voter, so that committed data stays readable', async () => {
    const host = new SingleHost()
    host.start()
    await host.found(3, 7)
    assert.equal((await host.put(7, 'k', 'v')).ok, true)
    host.disk.stall()
    const reported = host.propose(7, 'SET', 'k', 'w')
    await host.run(10 * electionMs)
    assert.equal(host.host.isDiskHung, true)
    assert.equal(host.host.replica(7)?.isLeader, true)
    assert.equal(host.get(7, 'k'), 'v')
    host.disk.unstall()
    assert.ok(await host.run(1_000, () => host.get(7, 'k') === 'w'))
    assert.deepEqual(
      reported.map(({ ok }) => ok),
      [false],
    )
  })
})

describe('writes on full disks', () => {
  /** Replica 7 alone. The test decides which nodes are nearly full and whether this one is full. */
  const create = () => {
    const host = new SingleHost()
    const reports = {
      nearlyFull: new Set<string>(),
      down: new Set<string>(),
      isFull: false,
      isExhausted: false,
      freeBytes: Number.POSITIVE_INFINITY,
    }
    host.freeSpace = {
      freeBytes: () => reports.freeBytes,
      isFull: () => reports.isFull,
      isNearlyFull: node => reports.nearlyFull.has(node),
      isExhausted: () => reports.isExhausted,
      isAbsent: (_group, _replica, node) => reports.down.has(node),
      freeBytesOf: () => 0,
      isOfUsers: group => group === 3,
    }
    return { host, reports }
  }
  const outcome = (reported: Settled) =>
    reported.ok ? 'done' : reported.isDefinite ? (reported.error as { code?: string }).code : 'unknown'

  it('are definitely rejected while no quorum has space, except deletions, and reads continue', async () => {
    const { host, reports } = create()
    host.start()
    await host.found(3, 7)
    assert.equal(outcome(await host.put(7, 'k', 'v')), 'done')
    reports.nearlyFull.add('n1')
    const before = host.host.replica(7)!.raft.lastIndex
    assert.equal(outcome(await host.put(7, 'k', 'w')), 'DISK_FULL')
    assert.equal(host.host.replica(7)!.raft.lastIndex, before, 'no entry was made')
    assert.equal(host.get(7, 'k'), 'v')
    const deleted = host.propose(7, 'DEL', 'k')
    assert.ok(await host.run(1_000, () => deleted.length > 0))
    assert.equal(outcome(deleted[0]!), 'done')
    reports.nearlyFull.clear()
    assert.equal(outcome(await host.put(7, 'k', 'x')), 'done')
  })

  it('are accepted if they lead to free space, until only deletions fit', async () => {
    const { host, reports } = create()
    host.start()
    await host.found(3, 7)
    reports.nearlyFull.add('n1')
    const outcomes = async () => {
      const all = [
        host.propose(7, 'EXPIRE', 'k', '9'),
        host.propose(7, 'GETEX', 'k', 'EX', '9'),
        host.propose(7, 'DEL', 'k'),
      ]
      assert.ok(await host.run(1_000, () => all.every(each => each.length > 0)))
      return all.flat().map(outcome)
    }
    assert.deepEqual(await outcomes(), ['done', 'done', 'done'])
    reports.isExhausted = true
    assert.deepEqual(await outcomes(), ['DISK_FULL', 'DISK_FULL', 'done'])
  })

  it('continue in system groups', async () => {
    const { host, reports } = create()
    host.start()
    reports.nearlyFull.add('n1')
    reports.isFull = true
    await host.found(4, 9)
    assert.equal(outcome(await host.put(9, 'k', 'v')), 'done')
  })

  it('continue while the voters with space form a quorum in both halves of a joint configuration', async () => {
    const cases: [nearlyFull: string[], voters: number[], outgoing: number[], hasCapacity: boolean][] = [
      [['n8'], [7, 8, 9], [], true],
      [['n8', 'n9'], [7, 8, 9], [], false],
      [['n1', 'n8'], [7, 8, 9, 10, 11], [], true],
      [['n8'], [7, 8], [], false],
      [['n10', 'n11'], [7, 8, 9], [7, 10, 11], false],
      [['n10'], [7, 8, 9], [7, 8, 10], true],
    ]
    for (const [nearlyFull, voters, votersOutgoing, hasCapacity] of cases) {
      const { host, reports } = create()
      host.start()
      await host.found(3, 7)
      const replica = host.host.replica(7)!
      const members = [...new Set([...voters, ...votersOutgoing])]
      replica.configuration = {
        ...replica.configuration,
        members: members.map(id => ({ replica: id, node: id === 7 ? 'n1' : `n${id}` })),
        confState: { ...replica.configuration.confState, voters, votersOutgoing },
      }
      for (const node of nearlyFull) reports.nearlyFull.add(node)
      assert.equal(
        outcome(await host.put(7, 'k', 'v')),
        hasCapacity ? 'done' : 'DISK_FULL',
        nearlyFull.join(),
      )
    }
  })

  it('are appended only if the shard needs it by a full follower, which still votes and follows its leader', async () => {
    const { host: singleHost, reports } = create()
    singleHost.open()
    const configuration = encodeConfiguration({
      group: 3,
      index: 1,
      operation: 0,
      members: [7, 8, 9].map(replica => ({ replica, node: replica === 7 ? 'n1' : `n${replica}` })),
      confState: { ...noConfState, voters: [7, 8, 9] },
    })
    const born = { index: 1, term: 1 }
    await singleHost.write({
      replica: 7,
      hardState: { term: 1, vote: 0, commit: 1 },
      entries: [],
      configuration,
      reset: born,
    })
    await singleHost.restart()
    const { host, sent } = singleHost.incarnation
    const step = (message: Partial<Message>, kind: MessageKind) => {
      sent.length = 0
      host.receive('n8', [{ group: 3, message: { ...draft(kind, 7, 8, 2), ...message } }])
      return singleHost.run(100)
    }
    const responses = () => sent.flatMap(({ frame }) => frame.map(({ message }) => message.kind))
    const entries: Entry[] = [{ term: 2, index: 2, kind: 'normal', data: new Uint8Array(10) }]
    reports.isFull = true
    await step({ index: 1, logTerm: 1 }, 'MsgVote')
    assert.deepEqual(responses(), ['MsgVoteResp'])
    await step({}, 'MsgHeartbeat')
    assert.deepEqual(responses(), ['MsgHeartbeatResp'])
    await step({ index: 1, logTerm: 1, entries }, 'MsgApp')
    assert.deepEqual(responses(), [])
    assert.equal(host.replica(7)!.raft.lastIndex, 1)
    assert.equal(host.counters.messagesWithoutSpace, 1)
    const entryOf = (index: number, ...names: string[]): Entry => {
      const operations = names.map(command => ({ command, args: ['s/0', '1', '0', '9'].map(fromUtf8) }))
      return {
        term: 2,
        index,
        kind: 'normal',
        data: encodeEnvelope({ timestampMs: 1, session: null, operations }),
      }
    }
    await step({ index: 1, logTerm: 1, entries: [entryOf(2, 'STREAM.TRIM', 'SET')] }, 'MsgApp')
    assert.deepEqual(responses(), [], 'one of them adds')
    await step({ index: 1, logTerm: 1, entries: [entryOf(2, 'STREAM.TRIM', 'DEL')] }, 'MsgApp')
    assert.deepEqual(responses(), ['MsgAppResp'], 'what only takes away is the way out')
    assert.equal(host.replica(7)!.raft.lastIndex, 2)
    reports.isFull = false
    await step({ index: 2, logTerm: 2, entries: [{ ...entries[0]!, index: 3 }] }, 'MsgApp')
    assert.deepEqual(responses(), ['MsgAppResp'])
    assert.equal(host.replica(7)!.raft.lastIndex, 3)
    reports.isFull = true
    reports.nearlyFull.add('n1')
    const appends = async (command: string, commit = 0) => {
      const index = host.replica(7)!.raft.lastIndex
      await step({ index, logTerm: 2, commit, entries: [entryOf(index + 1, command)] }, 'MsgApp')
      return host.replica(7)!.raft.lastIndex > index
    }
    assert.deepEqual([await appends('SET'), await appends('SWEEP')], [false, true])
    for (const unusable of [reports.down, reports.nearlyFull]) {
      reports.down.clear()
      unusable.add('n9')
      assert.equal(await appends('SET'), true)
    }
    reports.isExhausted = true
    reports.freeBytes = 1_000
    assert.deepEqual([await appends('SET', 100), await appends('SET', 10)], [false, true])
    reports.freeBytes = 0
    assert.equal(await appends('SET'), true, 'it is not committed')
  })
})

describe('an unreadable journal entry', () => {
  const lived = async () => {
    const host = new SingleHost()
    host.start()
    await host.found(3, 7)
    for (let i = 0; i < 20; i++) assert.equal((await host.put(7, `k${i}`, 'v')).ok, true)
    return host
  }

  it('is superseded by a checkpoint if it was applied, without data loss or quarantine', async () => {
    const host = await lived()
    const { journal } = host.incarnation
    const { appliedIndex } = host.host.replica(7)!
    assert.ok(journal.firstIndex(7) < 5)
    host.host.entryLost(7, 5, 'a wrong checksum')
    assert.ok(await host.run(5_000, () => journal.firstIndex(7) > 5), 'the journal lets go of it')
    assert.ok(host.host.replica(7)!.state.checkpointed!.index >= appliedIndex)
    assert.equal(host.host.replica(7)!.halted, null)
    await host.restart()
    await host.led(7)
    assert.ok(await host.run(1_000, () => host.get(7, 'k19') === 'v'))
  })

  it('stops its replica if it was not applied', async () => {
    const host = await lived()
    host.host.entryLost(7, host.host.replica(7)!.appliedIndex + 1, 'a wrong checksum')
    assert.equal(host.host.replica(7)!.halted, 'a wrong checksum')
    assert.equal(host.host.replicas.quarantined.get(7)?.reason, 'a wrong checksum')
  })
})

describe('a replica that a scrub found corrupt', () => {
  it('goes silent at once and permanently', async () => {
    const host = new SingleHost()
    host.start()
    await host.found(3, 7)
    host.host.recovery.declareLost(7, 'rows are missing')
    assert.equal((await host.put(7, 'k', 'v')).ok, false)
    await host.run(1_000)
    await host.restart()
    assert.equal(host.host.replicas.quarantined.get(7)?.reason, 'rows are missing')
    host.host.recovery.declareLost(8, 'nobody has it')
  })
})

describe('a record log that is unreadable at startup', () => {
  it('is retried while its replica stays silent and the node runs the others', async () => {
    const host = new SingleHost()
    host.start()
    for (const [group, replica] of [
      [3, 7],
      [4, 8],
    ] as const) {
      await host.found(group, replica)
      const record = encodeRecord({ value: fromUtf8('r'), key: null, headers: [], type: 0 })
      const reported: Settled[] = []
      host.host.replica(replica)!.enqueueWrite({
        operations: [{ command: 'STREAM.APPEND', args: [...['s/0', '1', '0'].map(fromUtf8), record] }],
        session: null,
        deadline: host.incarnation.clock.now() + 5_000,
        settle: result => void reported.push(result),
      })
      host.host.touch(host.host.replica(replica)!)
      assert.ok(await host.run(5_000, () => reported[0]?.ok === true))
      await host.waitFor(host.host.checkpointer.checkpoint(host.host.replica(replica)!))
    }
    host.kill()
    const [log] = host.disk.list('streams/7/1/1')
    host.disk.failOnce('open', `streams/7/1/1/${log}/${'0'.repeat(20)}.store`)
    host.start()
    await host.led(8)
    assert.equal(host.host.replica(8)!.isLeader, true)
    assert.deepEqual(
      [host.host.replica(7), host.host.replicas.has(7), host.host.replicas.quarantined.size],
      [undefined, true, 0],
    )
    await host.led(7)
    const { records } = host.host.replica(7)!.state
    assert.equal(records.read(`1/${log}`, 0, 1, 1).items.length, 1)
  })
})
