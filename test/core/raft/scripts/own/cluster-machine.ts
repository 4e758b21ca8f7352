/**
 * A simulated three-node cluster with one shard, driven by a script. The shard's first leader is `a`, and the other
 * nodes are `b` and `c`. Nothing that depends on the seed (indexes, terms, election winners) is printed.
 *
 *   boot kept=10            starts the cluster; a follower that lacks more than `kept` entries needs a snapshot
 *   propose                 runs calls in sequence, one per line: `x a SET k v session=s/1/1`; `*` means the leader
 *   write count=50          writes that many keys through the leader
 *   get node=c key=k        reads the node's local value
 *   cut node=c, heal        partitions the node; reconnects it and waits until all replicas have caught up
 *   crash node=c, start node=c, crash all, start all    powers nodes off and on
 *   hand-over to=c          transfers leadership and waits until the node leads
 *   damage node=c           marks the node's replica as damaged
 *   replaced node=c         waits until a new voter on the node has replaced that replica
 *   status                  prints the leader, the voters, new snapshot receivers, and whether all rows are equal
 */
import assert from 'node:assert/strict'
import type { Replica } from '../../../../../src/cluster/shard/replica/replica.ts'
import type { Settled } from '../../../../../src/cluster/shard/writes/proposal.ts'
import { SimCluster, type SimMachine } from '../../../../sim/sim-cluster.ts'
import { argOf, type Directive } from '../datadriven.ts'
import { describeSettled, parseCall, peek, request, Sessions } from './operations.ts'
import type { Machine } from './script.ts'

const shard = 0
const deadlineMs = 5_000
/** How long a script waits for a condition, in simulated time. */
const waitMs = 60_000

export class ClusterMachine implements Machine {
  private cluster: SimCluster | null = null
  private readonly machines = new Map<string, SimMachine>()
  private readonly sessions = new Sessions()
  /** The damaged replica of each node. */
  private readonly damaged = new Map<string, number>()
  /** The number of snapshots that each node's process had received at the last count. */
  private readonly counted = new Map<string, number>()

  async run(directive: Directive): Promise<readonly string[]> {
    const node = argOf(directive, 'node') ?? ''
    const isAll = directive.args.some(({ key }) => key === 'all')
    const names = isAll ? [...this.machines.keys()] : [node]
    switch (directive.name) {
      case 'boot':
        return this.boot(Number(argOf(directive, 'kept') ?? 1_000))
      case 'propose': {
        const reported: string[] = []
        for (const line of directive.input) reported.push(await this.propose(line))
        return reported
      }
      case 'write':
        return this.write(Number(argOf(directive, 'count')))
      case 'get':
        return [peek(this.replica(node), argOf(directive, 'key') ?? '')]
      case 'cut':
        this.created.network.isolate(this.machine(node).address)
        return ['ok']
      case 'heal':
        this.created.network.heal()
        await this.until('all have applied the same', () => this.isEven())
        return ['all have applied the same']
      case 'crash':
        for (const name of names) this.machine(name).crash()
        return ['ok']
      case 'start':
        for (const name of names)
          void this.machine(name)
            .start()
            .catch(() => {})
        await this.until('all are here', () => this.leader() !== null && this.isEven())
        return ['all are here']
      case 'hand-over':
        return this.handOver(argOf(directive, 'to') ?? '')
      case 'damage':
        this.damaged.set(node, this.replica(node).id)
        this.replica(node).halt('damaged, says the script')
        return ['ok']
      case 'replaced':
        await this.until('another replica', () => this.isReplaced(node))
        return [`${node} has another replica`]
      case 'status':
        return this.status()
      default:
        throw new Error(`unknown directive ${directive.name}`)
    }
  }

  private get created(): SimCluster {
    assert.ok(this.cluster !== null, 'boot comes first')
    return this.cluster
  }

  private machine(name: string): SimMachine {
    const machine = this.machines.get(name)
    if (machine === undefined) throw new Error(`no node ${name}`)
    return machine
  }

  private replica(name: string): Replica {
    const replica = this.machine(name).node?.host.group(shard)
    if (replica === undefined) throw new Error(`${name} has no replica`)
    return replica
  }

  /** The shard's replicas on running nodes. */
  private replicas(): { readonly name: string; readonly replica: Replica }[] {
    return [...this.machines].flatMap(([name, { node }]) => {
      const replica = node?.host.group(shard)
      return replica === undefined ? [] : [{ name, replica }]
    })
  }

  private leader(): { readonly name: string; readonly replica: Replica } | null {
    const term = Math.max(...this.replicas().map(({ replica }) => replica.raft.term))
    return this.replicas().find(({ replica }) => replica.isLeader && replica.raft.term === term) ?? null
  }

  private async until(description: string, isSo: () => boolean): Promise<void> {
    const { world } = this.created
    if (!(await world.run(world.nowMs + waitMs, isSo)))
      throw new Error(`not within ${waitMs} ms: ${description}`)
  }

  private async boot(entriesRetained: number): Promise<string[]> {
    this.cluster = new SimCluster(1, {
      shardCount: 1,
      hostLimits: {
        entriesRetained,
        neededEntriesMax: entriesRetained,
        entriesBetweenCheckpointsMax: 2 * entriesRetained,
        activeSharesMax: 1,
      },
    })
    assert.ok(await this.cluster.boot(3), 'the cluster does not settle')
    const [...left] = this.cluster.machines
    const first = left.findIndex(({ node }) => node!.host.group(shard)!.isLeader)
    for (const [i, machine] of [...left.splice(first, 1), ...left].entries())
      this.machines.set('abc'[i]!, machine)
    for (const name of this.machines.keys()) this.snapshotsSince(name)
    return ['a leads']
  }

  private async propose(line: string): Promise<string> {
    const call = parseCall(line)
    const settled = await this.call(call)
    return `${call.caller}: ${settled === null ? 'no answer' : describeSettled(settled, false)}`
  }

  private async call(call: ReturnType<typeof parseCall>): Promise<Settled | null> {
    if (call.where === '*') await this.until('a leader', () => this.leader() !== null)
    const name = call.where === '*' ? this.leader()!.name : call.where
    const { clock, node } = this.machine(name)
    const replica = this.replica(name)
    const reported: Settled[] = []
    const session = this.sessions.use(call.session, clock.wall())
    request(replica, call, session, clock.now() + deadlineMs, settled => void reported.push(settled))
    node!.host.touch(replica)
    const { world } = this.created
    await world.run(world.nowMs + 2 * deadlineMs, () => reported.length > 0)
    return reported[0] ?? null
  }

  private async write(count: number): Promise<string[]> {
    let done = 0
    for (let i = 0; i < count; i++) {
      const settled = await this.call(parseCall(`w * SET key${i} v`))
      if (settled?.ok) done++
    }
    return [`${done} done`]
  }

  private isEven(): boolean {
    const all = this.replicas()
    const indexes = new Set(all.map(({ replica }) => replica.appliedIndex))
    return all.length === this.machines.size && indexes.size === 1
  }

  private async handOver(to: string): Promise<string[]> {
    const { world } = this.created
    for (let tries = 0; tries < 20 && this.leader()?.name !== to; tries++) {
      const leader = this.leader()
      if (leader !== null) {
        leader.replica.raft.transferLeader(this.replica(to).id)
        this.machine(leader.name).node!.host.touch(leader.replica)
      }
      await world.run(world.nowMs + 500, () => this.leader()?.name === to)
    }
    // Once its first entry commits, the leader knows everything that is committed.
    await this.until('its first commit', () => this.replica(to).appliedTerm === this.replica(to).raft.term)
    return this.leader()?.name === to ? [`${to} leads`] : [`${to} does not lead`]
  }

  private isReplaced(name: string): boolean {
    const old = this.damaged.get(name)
    const replica = this.machine(name).node?.host.group(shard)
    const leader = this.leader()?.replica
    return (
      old !== undefined &&
      replica !== undefined &&
      leader !== undefined &&
      replica.id > old &&
      !this.machine(name).node!.host.replicas.has(old) &&
      leader.configuration.confState.voters.includes(replica.id) &&
      !leader.configuration.members.some(member => member.replica === old) &&
      this.isEven()
    )
  }

  private snapshotsSince(name: string): number {
    const { received } = this.machine(name).node!.host.snapshotReceiver.counters
    const before = this.counted.get(name) ?? 0
    this.counted.set(name, received)
    return received - before
  }

  private status(): string[] {
    const leader = this.leader()
    const voters = leader?.replica.configuration.confState.voters ?? []
    const lines = [...this.machines].map(([name, { node }]) => {
      if (node === null) return `${name} is down`
      const replica = node.host.group(shard)
      if (replica === undefined) return `${name} has no replica`
      const role = leader?.name === name ? 'leads' : voters.includes(replica.id) ? 'votes' : 'does not vote'
      const received = this.snapshotsSince(name)
      const halted = replica.halted === null ? '' : `, quarantined: ${replica.halted}`
      return `${name} ${role}${received === 0 ? '' : `, has received ${received} snapshot`}${halted}`
    })
    this.created.compareReplicas()
    return [...lines, ...this.created.violations.map(violation => `violation: ${violation}`)]
  }
}
