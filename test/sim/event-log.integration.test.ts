import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import type { ClusterEventKind } from '../../src/base/api/event-log/cluster-event.ts'
import { levelMin } from '../../src/base/feature-levels.ts'
import { turnBudgetOf } from '../../src/base/lib/turn-budget.ts'
import { backlogMax } from '../../src/cluster/node/event-log/event-log.ts'
import { thisRelease } from '../../src/core/commands/machine/release.ts'
import { metaGroup } from '../../src/core/metadata/metadata.ts'
import { loggedEvents, wrongEventLog } from './event-log.ts'
import { SimCluster, type SimMachine, type SimSettings } from './sim-cluster.ts'

async function boot(nodes: number, settings: Partial<SimSettings> = {}, seed = 5) {
  const cluster = new SimCluster(seed, { isWatched: true, ...settings })
  assert.ok(await cluster.boot(nodes))
  const { world, machines } = cluster
  const pass = (ms: number) => world.run(world.nowMs + ms)
  await pass(10_000)
  const running = () => machines.find(({ node }) => node !== null)!
  const after = Math.max(...(await loggedEvents(running())).map(({ id }) => id!))
  const metaLeader = () => machines.find(({ node }) => node?.host.group(metaGroup)?.isLeader)!
  return {
    cluster,
    machines: machines as [SimMachine, SimMachine, SimMachine, SimMachine, SimMachine],
    pass,
    metaLeader,
    start: (machine: SimMachine) => void machine.start({ seeds: machines.map(({ address }) => address) }),
    nowMs: () => running().node!.status().timeMs,
    /** The events since the cluster formed. */
    events: (...kinds: ClusterEventKind[]) => loggedEvents(running(), { after, kinds }),
    check: async () => {
      assert.equal(await wrongEventLog(cluster), null)
      assert.deepEqual([...cluster.violations, ...cluster.invariants!.violations], [])
    },
  }
}

const lines = (events: readonly { message: string; cause: string }[]) =>
  events.map(({ message, cause }) => `${message}: ${cause}`.replaceAll(/\d+s\b/g, 'Ns'))

describe('the event log of a simulated cluster', () => {
  it('is not written while the cluster is idle, and never raises the epoch', async () => {
    const { machines, pass, metaLeader, events } = await boot(3)
    const { node } = metaLeader()
    const [{ metadata }, index] = [node!.controller, node!.host.group(metaGroup)!.raft.lastIndex]
    await pass(120_000)
    assert.equal(node!.host.group(metaGroup)!.raft.lastIndex, index)
    machines[1].node!.eventLog.note({ kind: 'admin', message: 'm', cause: 'c' })
    await pass(1_000)
    assert.deepEqual(lines(await events('admin')), ['m: c'])
    assert.equal(node!.controller.metadata, metadata)
  })

  it('has one event for a crash of the meta leader and one for its return', async () => {
    const { pass, metaLeader, start, nowMs, events, check } = await boot(5)
    const [victim, crashMs] = [metaLeader(), nowMs()]
    victim.crash()
    await pass(30_000)
    start(victim)
    await pass(15_000)
    const [down, up, ...rest] = await events('node_down', 'node_up', 'quorum_lost')
    assert.deepEqual([down?.kind, down?.nodes, up?.kind, rest], ['node_down', [victim.nodeId], 'node_up', []])
    assert.ok(Math.abs(down!.atMs - crashMs) < 3_000)
    assert.match(up!.cause, /killed or crashed/)
    const [election, ...more] = await events('election')
    assert.deepEqual([election?.nodes, election?.cause, more], [[victim.nodeId], down!.cause, []])
    await check()
  })

  it('has one event for the elections of each short silence, and tells a freeze from a partition', async () => {
    const { cluster, machines, pass, metaLeader, nowMs, events, check } = await boot(3, { shardCount: 8 })
    for (const fault of ['freeze', 'partition', 'freeze']) {
      const [victim, fromMs] = [metaLeader(), nowMs()]
      const led = [...victim.node!.host.all()].filter(({ isLeader }) => isLeader).length
      if (fault === 'freeze') victim.clock.isPaused = true
      else cluster.network.isolate(victim.address)
      await pass(4_000)
      victim.clock.resume()
      cluster.network.heal()
      await pass(15_000)
      const found = (await events('election', 'node_paused', 'node_down')).filter(
        ({ atMs }) => atMs > fromMs - 1_000,
      )
      assert.deepEqual(found.map(({ message }) => message.replace(/:.*|[34]\.\ds/, '')).sort(), [
        ...(fault === 'freeze' ? [`${victim.nodeId} did not run for `] : []),
        `${victim.nodeId} fell silent, and ${led} of its shards elected a new leader`,
      ])
      assert.ok(found.every(({ atMs }) => Math.abs(atMs - fromMs) < 500))
    }
    // A leader that steps down because its followers are frozen was not silent.
    const [healthy, before] = [machines[0], (await events('election')).length]
    for (const { clock } of machines.slice(1)) clock.isPaused = true
    await pass(4_000)
    for (const { clock } of machines.slice(1)) clock.resume()
    await pass(15_000)
    assert.deepEqual(
      (await events('election')).slice(before).filter(({ nodes }) => nodes![0] === healthy.nodeId),
      [],
    )
    await check()
  })

  it('names the work that has held the thread of a node', async () => {
    const { machines, pass, events } = await boot(3, { shardCount: 8 })
    const { clock } = machines[0]!
    const startMs = clock.now()
    clock.isPaused = true
    await pass(2_000)
    turnBudgetOf(clock).note('ZADD in shard 3', startMs)
    clock.resume()
    await pass(15_000)
    const [paused] = await events('node_paused')
    assert.match(paused!.cause, /^it was busy with ZADD in shard 3 for 2\.0s/)
  })

  it('names the meta shard among those of a silent node, whichever winner reports first', async () => {
    for (let seed = 1; seed <= 6; seed++) {
      const { machines, pass, metaLeader, events } = await boot(3, { shardCount: 8 }, seed)
      metaLeader().clock.isPaused = true
      await pass(4_000)
      for (const machine of machines) machine.clock.resume()
      await pass(3_000)
      assert.match((await events('election')).map(({ message }) => message).join('\n'), /^[^\n]*, meta$/)
    }
  })

  it('tells a shutdown from a crash', async () => {
    const { machines, pass, start, events } = await boot(3)
    void machines[2].stop()
    await pass(10_000)
    start(machines[2])
    await pass(10_000)
    assert.deepEqual(lines(await events('node_down', 'node_up', 'election')), [
      'node3 is down: it was shut down',
      'node3 started: it was restarted after a shutdown',
    ])
  })

  it('does not blame the others for what a partitioned node sees', async () => {
    const { cluster, machines, pass, events, check } = await boot(7)
    for (const victim of [machines[1], cluster.machines[6]!]) {
      cluster.network.isolate(victim.address)
      await pass(40_000)
      cluster.network.heal()
      await pass(20_000)
    }
    const found = await events('node_down', 'node_up', 'quorum_lost', 'quorum_restored', 'shards_unavailable')
    for (const node of ['node2', 'node7']) {
      const kinds = found.filter(({ nodes }) => nodes![0] === node).map(({ kind }) => kind)
      assert.deepEqual(kinds.sort(), ['node_down', 'node_up', 'quorum_lost', 'quorum_restored'], node)
    }
    assert.equal(found.length, 8)
    await check()
  })

  it('shows an outage while it lasts, and records it with its own time after every node has restarted', async () => {
    const { machines, pass, start, nowMs, events, check } = await boot(3)
    const outageMs = nowMs()
    for (const machine of machines.slice(1)) machine.crash()
    await pass(20_000)
    const reading = machines[0].node!.eventLog.list({ limit: 100, sinceMs: outageMs })
    await pass(100)
    const page = await reading
    assert.equal(page.isCurrent, false)
    const lost = page.events.find(({ kind }) => kind === 'quorum_lost')
    assert.deepEqual([lost?.id, lost?.cause], [null, 'it cannot reach node2, node3'])
    machines[0].crash()
    await pass(60_000)
    for (const machine of machines) start(machine)
    await pass(20_000)
    const recorded = await events('quorum_lost')
    assert.deepEqual(recorded, [{ ...lost, id: recorded[0]?.id }])
    assert.deepEqual(await loggedEvents(machines[0], { shard: 0, kinds: ['quorum_lost'] }), recorded)
    assert.equal((await events('node_up')).length, 3)
    await check()
  })

  it('bounds the backlog without losing the rare events, and says how many it dropped', async () => {
    const { cluster, machines, pass, events } = await boot(3)
    cluster.network.isolate(machines[2].address)
    await pass(10_000)
    const { eventLog } = machines[2].node!
    for (let i = 0; i < backlogMax + 49; i++) eventLog.note({ kind: 'flush', message: `${i}`, cause: 'c' })
    cluster.network.heal()
    await pass(20_000)
    const kept = await events('flush', 'quorum_lost', 'quorum_restored')
    assert.equal(kept[0]!.kind, 'quorum_lost')
    const [dropped] = await events('events_dropped')
    assert.equal(kept.length + Number(/\d+(?= events)/.exec(dropped!.message)), backlogMax + 51)
  })

  it('records a report once, although its confirmation is lost', async () => {
    const { machines, pass, metaLeader, start, events, check } = await boot(3)
    const reporter = machines.find(machine => machine !== metaLeader())!
    const { controller, eventLog } = reporter.node!
    const execute = controller.execute.bind(controller)
    controller.execute = (...args) => execute(...args).then(() => Promise.reject(new Error('lost')))
    eventLog.note({ kind: 'admin', message: 'm', cause: 'c' })
    await pass(3_000)
    const leader = metaLeader()
    leader.crash()
    await pass(6_000)
    reporter.crash()
    for (const machine of [leader, reporter]) start(machine)
    await pass(15_000)
    assert.deepEqual(lines(await events('admin')), ['m: c'])
    await check()
  })

  it('gives the cause of each move', async () => {
    const { cluster, machines, pass, start, events, check } = await boot(4, { nodeDownAfterMs: 20_000 })
    let seen = 0
    const causes = async () => {
      const moves = (await events('move')).filter(({ shard }) => shard !== metaGroup).slice(seen)
      seen += moves.length
      return [...new Set(moves.map(({ cause }) => cause))]
    }
    start(cluster.add())
    await pass(20_000)
    assert.ok((await causes()).includes('balancing: node5 had less than an even share of the replicas'))
    void machines[0].node!.administration.leave('node5', false)
    await pass(20_000)
    assert.ok((await causes()).includes('node5 is leaving'))
    assert.deepEqual(await events('node_down', 'election'), [])
    machines[3].crash()
    await pass(60_000)
    assert.deepEqual(await causes(), ['node4 has been down for longer than node_down_after'])
    const { host } = machines[1].node!
    machines[1].isDamaged = true
    host.recovery.declareLost(host.group(2)!.id, 'a row is damaged')
    await pass(20_000)
    assert.deepEqual(await causes(), ['the replica on node2 was quarantined'])
    assert.deepEqual(lines(await events('node_joined', 'node_left', 'quarantine')), [
      `node5 joined the cluster: it was started at ${machines[4].address} and requested to join`,
      'node5 left the cluster: its removal was requested, and it has no replicas left',
      'the replica of shard 2 on node2 was quarantined: a row is damaged',
    ])
    await check()
  })

  it('counts the shards without a quorum as the verdict does, also when another node fails later', async () => {
    const { machines, pass, events } = await boot(7, { shardCount: 32 })
    const { meta, shards } = machines[0].node!.status()
    // The meta shard keeps its quorum, because the nodes that are not its voters fail first.
    const isVoter = ({ nodeId }: SimMachine) => Number(meta.voters.includes(nodeId))
    const others = machines.slice(1).sort((a, b) => isVoter(a) - isVoter(b))
    const crashed = new Set<string>()
    const expected: string[] = []
    for (const victims of [others.slice(0, 2), others.slice(2, 3)]) {
      for (const machine of victims) {
        machine.crash()
        crashed.add(machine.nodeId)
      }
      await pass(15_000)
      expected.push(
        `${shards.filter(shard => shard.voters.filter(node => crashed.has(node)).length >= 2).length} of 32`,
      )
    }
    const counts = (await events('shards_unavailable')).map(({ message }) => message.split(' shards')[0])
    assert.deepEqual(counts, expected)
  })

  it('records a hung disk, and shards that lose their quorum while the meta shard has one', async () => {
    const { machines, pass, start, events } = await boot(5, { shardCount: 8 })
    machines[1].disk.stall()
    machines[1].node!.eventLog.note({ kind: 'admin', message: 'a write for the disk', cause: 'c' })
    await pass(20_000)
    machines[1].disk.unstall()
    await pass(10_000)
    const kinds = async (...wanted: ClusterEventKind[]) => (await events(...wanted)).map(({ kind }) => kind)
    assert.deepEqual(await kinds('disk_hung', 'disk_ok'), ['disk_hung', 'disk_ok'])
    const { voters } = machines[0].node!.status().shards[0]!
    const victims = machines.filter(({ nodeId }) => nodeId !== 'node1' && voters.includes(nodeId)).slice(0, 2)
    for (const machine of victims) machine.crash()
    await pass(30_000)
    for (const machine of victims) start(machine)
    await pass(20_000)
    const wanted: ClusterEventKind[] = ['shards_unavailable', 'shards_available']
    assert.deepEqual(await kinds(...wanted), wanted)
  })

  it('dates an election after an outage by its own time, and lists the outage among the events of its shards', async () => {
    const { machines, pass, start, nowMs, events, check } = await boot(5, { shardCount: 16 })
    const [observer] = machines
    const { shards } = observer.node!.status()
    // Both victims lead a shard that they take the quorum from.
    const leads = (a: SimMachine, b: SimMachine) =>
      a !== b && shards.some(({ leader, voters }) => leader === a.nodeId && voters.includes(b.nodeId))
    const others = machines.slice(1)
    const victims = others.flatMap(a => others.filter(b => leads(a, b) && leads(b, a)).map(b => [a, b]))[0]!
    const failed = (voters: readonly string[]) =>
      victims.filter(({ nodeId }) => voters.includes(nodeId)).length
    const lost = shards.filter(({ voters }) => failed(voters) === 2).map(({ shardId }) => shardId)
    const lossMs = nowMs()
    for (const machine of victims) machine.crash()
    await pass(90_000)
    const returnMs = nowMs()
    for (const machine of victims) {
      start(machine)
      await pass(10_000)
    }
    let lateCount = 0
    for (const { shardId: shard, leader } of shards) {
      const own = await loggedEvents(observer, { shard, sinceMs: lossMs - 1_000 })
      const outage = own.flatMap(({ kind }) => (kind.startsWith('shards_') ? kind : []))
      const elections = own.filter(({ kind }) => kind === 'election')
      if (lost.includes(shard)) {
        assert.deepEqual(outage, ['shards_unavailable', 'shards_available'])
        assert.ok(
          elections.every(({ atMs }) => atMs >= returnMs),
          lines(elections).join(),
        )
        lateCount += elections.length
      } else assert.deepEqual([outage, elections.length], [[], failed([leader!])], `shard ${shard}`)
    }
    assert.ok(lateCount > 0)
    assert.match(
      lines(await events('election')).at(-1)!,
      /^node\d was elected in \d shards? after \w+ without a leader/,
    )
    await check()
  })

  it('records an upgrade', async () => {
    const cluster = new SimCluster(5, { isWatched: true })
    const { world, machines } = cluster
    assert.ok(await cluster.boot(3, machine => Object.assign(machine, { featureLevelMax: levelMin })))
    for (const machine of machines) {
      machine.crash()
      machine.featureLevelMax = thisRelease.level
      void machine.start({ seeds: machines.map(({ address }) => address) })
      await world.run(world.nowMs + 10_000)
    }
    assert.deepEqual(lines(await loggedEvents(machines[0]!, { kinds: ['upgrade'] })), [
      `the feature level rose from ${levelMin} to ${thisRelease.level}: every member supports and allows it`,
    ])
  })
})
