/**
 * Injects the faults of a plan and undoes them. Permanent damage (corruption, a misdirected write, an empty disk) hits
 * only one machine per run, and only while every group in which it votes has two other voters. No more copies of an
 * entry are ever damaged than the protocol can repair.
 */

import type { Bytes } from '../../src/base/lib/bytes.ts'
import type { Prng } from '../../src/base/lib/prng.ts'
import { clockLimits } from '../../src/cluster/node/control/cluster-clock.ts'
import type { Node } from '../../src/cluster/node/node.ts'
import type { Replica } from '../../src/cluster/shard/replica/replica.ts'
import { type Release, thisRelease } from '../../src/core/commands/machine/release.ts'
import { type ClusterSettings, metaGroup } from '../../src/core/metadata/metadata.ts'
import { decodeHeader, type FrameHeader, frameAlignment, sealFlag } from '../../src/storage/journal/frame.ts'
import { loseLastPage } from './lost-pages.ts'
import { goodNetwork } from './network.ts'
import { previousRelease, releaseWithout } from './releases.ts'
import type { SimCluster, SimMachine } from './sim-cluster.ts'
import type { Fault, FaultKind } from './swarm.ts'
import { goodClock } from './world.ts'

const machinesMax = 7
const hourMs = 3_600_000
const dayMs = 24 * hourMs
/** After this time, corruption can no longer be mistaken for a torn write. The journal seals after 50 ms. */
const sealedMs = 400
const supervisorMs = 1_000
/** The Raft messages whose selective loss does the most harm. */
const lossKinds = [
  ['MsgAppResp'],
  ['MsgHeartbeat', 'MsgHeartbeatResp', 'round'],
  ['MsgVote', 'MsgVoteResp', 'MsgPreVote', 'MsgPreVoteResp'],
  ['MsgApp'],
  ['MsgSnap'],
  ['fetchChunk'],
  ['ask', 'heartbeat'],
  ['execute'],
] as const

/** The probability that a message is duplicated. */
export const duplicationOf = ({ amount }: Pick<Fault, 'amount'>) => amount * 0.2

export class FaultInjector {
  /** How often each kind was actually injected. */
  readonly counts: Record<string, number> = {}
  private readonly cluster: SimCluster
  private victim: SimMachine | null = null
  private leaver: SimMachine | null = null
  /** Machines that only a `replace` brings back. */
  private readonly emptied = new Set<SimMachine>()
  private readonly stalledUntilMs = new Map<SimMachine, number>()
  /** Machines that must not be crashed before the given time. */
  private readonly sparedUntilMs = new Map<SimMachine, number>()
  /** Machines whose journal has lost a page. */
  private readonly lostPages = new Set<SimMachine>()
  /** Processes whose disk was made to fail once. The failure may have cost the journal its seal. */
  private readonly failed = new WeakSet<object>()
  /** Machines that the plan took down. The supervisor leaves them alone until the given time. */
  private readonly downUntilMs = new Map<SimMachine, number>()
  private readonly fullDisks = new Map<SimMachine, () => void>()
  private readonly joiners = new Set<SimMachine>()
  private isOver = false

  constructor(cluster: SimCluster) {
    this.cluster = cluster
    this.supervise()
  }

  /** Starting at boot, crashes or partitions the leader of a group that has just entered a joint configuration. */
  disturbJoints(random: Prng): void {
    const { invariants, network, world } = this.cluster
    if (invariants === null) return
    // A replica that gets a change but not its commit must finish it under another leader.
    invariants.journal.onChange = node => {
      const leader = this.cluster.machines.find(each => each.nodeId === node)
      if (this.isOver || leader === undefined || random.next() < 0.8) return
      network.isolate(leader.address)
      this.later(500 + random.next() * 3_000, () => network.healPartition([leader.address]))
    }
    invariants.onJoint = group => {
      if (random.next() < 0.5) return
      const forMs = 500 + random.next() * 3_000
      const slow = random.next() < 0.3 ? this.leaderOf(group) : null
      if (slow !== null && !this.isOver) {
        // The other replicas may be a majority of the incoming voters, but not of the outgoing ones.
        this.stall(slow, forMs / 8)
        return
      }
      world.at(random.next() * 4, () => {
        const leader = this.leaderOf(group)
        if (this.isOver || leader === null) return
        if (random.next() < 0.5) this.crash(leader, forMs)
        else {
          network.isolate(leader.address)
          this.later(forMs, () => network.healPartition([leader.address]))
        }
      })
    }
  }

  /** Makes some replicas apply late, as on a busy machine, so that reads and restarts fall between commit and apply. */
  private slowApply(amount: number, random: Prng): void {
    const { invariants, world, machines } = this.cluster
    if (invariants === null) return
    const heldUntilMs = new WeakMap<Replica, number>()
    invariants.holdApply = (node, replica) => {
      const { nowMs } = world
      const untilMs = heldUntilMs.get(replica) ?? 0
      if (untilMs > nowMs) return untilMs - nowMs
      if (this.isOver || random.next() > 0.05) return 0
      // The delay is usually shorter than an election, and occasionally longer than several.
      const heldMs = 1 + random.next() * 80 * amount * (random.next() < 0.03 ? 40 : 1)
      heldUntilMs.set(replica, nowMs + heldMs)
      const machine = machines.find(each => each.nodeId === node)
      const host = machine?.node?.host
      machine?.clock.soon(heldMs + 0.01, () => {
        // It may have been destroyed meanwhile.
        if (host?.replica(replica.id) === replica) host.touch(replica)
      })
      return heldMs
    }
  }

  /** Starting at boot, crashes nodes after the journal has copied entries forward and before the next checkpoint. */
  crashCopies(random: Prng): void {
    const { invariants, machines, coverage } = this.cluster
    if (invariants === null) return
    invariants.onCopied = node => {
      const machine = machines.find(each => each.nodeId === node)
      if (this.isOver || machine === undefined || random.next() > 0.02) return
      this.later(random.next() * 60, () => {
        if (this.crash(machine, 100 + random.next() * 1_000)) coverage.see('copyCrashed')
      })
    }
  }

  /**
   * Called before boot. Until it is upgraded, the machine runs a release that lacks `command` or, if that is null, the
   * new envelope format that others write. No feature level guards the difference.
   */
  age(machine: SimMachine, command: string | null): void {
    if (command !== null) machine.release = releaseWithout(machine.release, command)
    else machine.lacksNextVersion = true
    machine.mayMisread = true
    this.older = machine
  }

  /** The release that all machines run in the end. */
  newest: Release = thisRelease

  /** Upgrades the machines one at a time. Occasionally one is downgraded, and upgraded again at the end. */
  private rollUpgrades(forMs: number, amount: number, random: Prng): boolean {
    if (this.newest === thisRelease) return false
    for (const machine of this.cluster.machines)
      if (machine.release !== this.newest)
        this.later(random.next() * forMs, () => this.change(machine, this.newest))
    if (amount < 0.4)
      this.later((0.5 + 0.5 * random.next()) * forMs, () => {
        const { machines } = this.cluster
        const machine = machines[random.below(machines.length)]!
        // A downgraded node may understand nothing that the others write, so two of three must be able to continue.
        if (machine.release !== this.newest || this.older !== null || !this.canLose(machine)) return
        this.victim = machine
        machine.mayMisread = true
        if (this.change(machine, previousRelease)) this.cluster.coverage.see('releaseSetBack')
      })
    return true
  }

  /** Restarts the machine with another release. Returns false if that is not possible now. */
  private change(machine: SimMachine, release: Release): boolean {
    if (machine === this.older || machine.ended === 'left' || this.isSpared(machine)) return false
    machine.release = release
    if (machine.node !== null) machine.crash()
    if (!this.emptied.has(machine)) this.start(machine)
    return true
  }

  /** Upgrades all remaining machines at the end. */
  private changeAll(): void {
    const behind = this.behind
    for (const machine of behind) this.change(machine, this.newest)
    if (behind.length > 0) this.cluster.world.at(100, () => this.changeAll())
  }

  private get behind(): SimMachine[] {
    const { machines } = this.cluster
    return machines.filter(each => each.release !== this.newest && each.ended !== 'left')
  }

  private upgrade(): void {
    const { older } = this
    const { coverage, world } = this.cluster
    if (older === null) return
    if (this.isSpared(older)) {
      world.at(100, () => this.upgrade())
      return
    }
    this.older = null
    // It must not have skipped entries that it did not understand.
    const waiting = new Map<number, number>()
    for (const replica of older.node?.host.all() ?? [])
      if (replica.halted !== null && !older.node!.host.replicas.quarantined.has(replica.id))
        waiting.set(replica.id, replica.appliedIndex)
    if (waiting.size > 0) coverage.see('entryNotUnderstood')
    older.release = this.newest
    older.lacksNextVersion = false
    if (older.node !== null) older.crash()
    this.start(older)
    const check = () => {
      for (const [id, index] of waiting) {
        if ((older.node?.host.replica(id)?.appliedIndex ?? 0) <= index) continue
        coverage.see('upgraded')
        waiting.delete(id)
      }
      if (waiting.size > 0) world.at(250, check)
    }
    check()
  }

  private older: SimMachine | null = null

  /** The explicit settings of every process that starts. */
  expected: Partial<ClusterSettings> | null = null
  /** Called when a process starts, so that it can be queried. */
  onStart: ((machine: SimMachine) => void) | null = null
  /** Called when a leader has been left with a minority for `forMs`. */
  onStranded: (machine: SimMachine, forMs: number) => void = () => {}
  /** Called when the request to remove a node has been acknowledged. */
  onLeaving: (machine: SimMachine) => void = () => {}

  startOperation(faults: readonly Fault[]): void {
    for (const fault of faults) this.cluster.world.at(fault.atMs, () => this.happen(fault))
  }

  /** Repairs everything and stops injecting faults. */
  end(): void {
    const { network, machines, world } = this.cluster
    this.isOver = true
    Object.assign(network.faults, goodNetwork)
    network.heal()
    this.cluster.clockSteps.set(0, world.nowMs)
    for (const machine of machines) {
      machine.setWall(0)
      Object.assign(machine.clockFaults, goodClock)
      machine.diskDelay.meanMs = 0.5
      this.repairDisk(machine)
      machine.log.repair()
      machine.clock.resume()
      this.downUntilMs.delete(machine)
      // It may be calling addresses that all nodes have left, so its supervisor restarts it with the current ones.
      if (this.joiners.has(machine) && machine.node?.isServing() === false) machine.crash()
    }
    this.upgrade()
    this.changeAll()
    for (const machine of machines) machine.scrub()
    // A running process stays slow or late until it restarts. That is not a fault to wait for.
    world.note('healed')
  }

  /** Lets the machine restart without further delay. */
  letUp(machine: SimMachine): void {
    this.downUntilMs.delete(machine)
  }

  get isMending(): boolean {
    return this.emptied.size > 0 || this.older !== null || this.behind.length > 0
  }

  // --- Restarts ------------------------------------------------------------------------------------------------------

  /** Restarts an exited process after a delay, as systemd does. */
  private supervise(): void {
    const { world, machines, coverage } = this.cluster
    world.at(supervisorMs, () => {
      for (const machine of machines) {
        if (machine.ended === 'left') coverage.see('left')
        else if (machine.ended !== null && /EIO|STORAGE/.test(machine.ended)) coverage.see('diskFailed')
        if (machine.ended?.startsWith('the release of')) coverage.see('releaseRejected')
        if (machine.node?.isServing() && this.joiners.has(machine)) coverage.see('joined')
        // The operator does what the message says.
        if (machine.ended?.includes('run "roundhouse replace') && !this.emptied.has(machine)) {
          machine.wipe()
          this.emptied.add(machine)
        }
        if ((this.downUntilMs.get(machine) ?? 0) <= world.nowMs) this.restart(machine)
      }
      this.replaceEmptied()
      if (this.isOver) this.resumeMoves()
      this.supervise()
    })
  }

  private restart(machine: SimMachine): void {
    if (machine.node !== null || machine.ended === 'left' || this.emptied.has(machine)) return
    this.start(machine)
  }

  private start(machine: SimMachine): void {
    // A process that hit a failing disk restarts after a power cycle.
    if (machine.ended !== null) machine.powerCycle()
    const seeds = this.cluster.machines.map(each => each.address)
    const started = machine.start(this.expected === null ? { seeds } : { seeds, expected: this.expected })
    const { node } = machine
    this.onStart?.(machine)
    // A rejected process exits and the supervisor retries, unless the node was removed before it had finished joining.
    started.catch((error: Error & { readonly code?: string }) => {
      if (node === null || machine.node !== node || machine.ended !== null) return
      machine.end(error.code === 'NOT_MEMBER' ? 'left' : error.message)
    })
  }

  private resumeMoves(): void {
    const via = this.serving()
    // A pause may be applied later than it was requested, so only the cluster metadata counts.
    if (via?.controller.metadata?.isPaused !== true) return
    via.administration.pauseRebalance(false).catch(() => {
      // The meta shard has no leader yet. This is retried later.
    })
  }

  private replaceEmptied(): void {
    for (const machine of this.emptied) {
      const via = this.serving(machine)
      if (via === null) continue
      via.administration.replace(machine.nodeId, machine.nodeId).then(
        () => {
          if (!this.emptied.delete(machine)) return
          this.cluster.coverage.see('wiped')
          if (machine.node !== null) machine.crash()
          this.start(machine)
        },
        () => {
          // The node is not declared dead yet, or the meta shard has no leader. This is retried later.
        },
      )
    }
  }

  private serving(except: SimMachine | null = null): Node | null {
    for (const { node, clock } of this.cluster.machines)
      if (node !== null && node !== except?.node && !clock.isPaused && node.isServing()) return node
    return null
  }

  // --- Faults ---------------------------------------------------------------------------------------------------------

  private happen(fault: Fault): void {
    if (this.isOver) return
    const { machines, world } = this.cluster
    const machine = machines[fault.pick % machines.length]!
    if (!this.apply(fault, machine)) return
    this.counts[fault.kind] = (this.counts[fault.kind] ?? 0) + 1
    world.note(fault.kind)
  }

  /** Runs `undo` when the fault ends, unless everything has healed by then. */
  private later(ms: number, undo: () => void): void {
    this.cluster.world.at(ms, () => {
      if (!this.isOver) undo()
    })
  }

  /** Returns false if the fault does not apply now. */
  private apply({ kind, forMs, pick, amount }: Fault, machine: SimMachine): boolean {
    const { cluster } = this
    const { network, world, machines } = cluster
    const other = machines[Math.floor(pick / 1024) % machines.length]!
    const draw = world.random
    switch (kind) {
      // Lasting conditions.
      case 'loss':
        network.faults.loss = amount * 0.15
        return true
      case 'duplication':
        network.faults.duplication = duplicationOf({ amount })
        return true
      case 'slow-network':
        network.faults.delayMinMs = amount * 10
        network.faults.delayMeanMs = amount * 20
        return true
      case 'in-order':
        network.faults.isReordering = false
        return true
      case 'bounded-queues':
        network.faults.queueMax = 1 + Math.floor(amount * 8)
        return true
      case 'loss-of-kind': {
        const lost = lossKinds[pick % lossKinds.length]!
        network.faults.lossByKind = new Map(lost.map(each => [each, 0.1 + 0.7 * amount]))
        return true
      }
      case 'clock-drift':
        for (const each of machines) each.clockFaults.rate = 1 + (draw.next() - 0.5) * 0.1 * amount
        return true
      case 'late-ticks':
        for (const each of machines) each.clockFaults.lateMeanMs = draw.next() * 30 * amount
        return true
      case 'stalls':
        for (const each of machines) {
          each.clockFaults.stallRate = 0.002
          each.clockFaults.stallMsMax = 3_000 * amount
        }
        return true
      case 'slow-disk':
        for (const each of machines) if (draw.next() < 0.6) each.diskDelay.meanMs = 1 + 40 * amount
        return true

      case 'joint-faults':
        return this.cluster.invariants?.onJoint != null
      case 'slow-apply':
        this.slowApply(amount, draw.fork())
        return true
      case 'copy-faults':
        return this.cluster.invariants?.onCopied != null
      case 'older-release':
        if (this.older === null) return false
        cluster.writesNextVersion = cluster.knowsNextVersion
        world.at(forMs, () => this.upgrade())
        return true
      case 'rolling-upgrade':
        return this.rollUpgrades(forMs, amount, draw.fork())

      // Processes.
      case 'crash':
        return this.crash(machine, forMs)
      case 'crash-in-recovery':
        if (!this.crash(machine, forMs)) return false
        // Most of a recovery takes a few milliseconds: reading the log and finding a leader.
        this.later(forMs, () => {
          this.restart(machine)
          this.later(amount ** 3 * 100, () => {
            const isRecovering = machine.node?.isServing() === false
            if (this.crash(machine, forMs) && isRecovering) cluster.coverage.see('crashInRecovery')
          })
        })
        return true
      case 'long-crash':
        return this.crash(machine, 15_000 + forMs)
      case 'restart':
        return this.restartCleanly(machine, forMs)
      case 'new-addresses':
        return this.move(pick, forMs)
      case 'pause': {
        if (machine.node === null || machine.clock.isPaused) return false
        const { clock } = machine
        clock.isPaused = true
        this.later(forMs, () => clock.resume())
        return true
      }

      // The network.
      case 'isolate':
        network.isolate(machine.address)
        this.later(forMs, () => network.healPartition([machine.address]))
        return true
      case 'crash-leader': {
        const leader = this.leader(pick)
        return leader !== null && this.crash(leader, forMs)
      }
      case 'isolate-leader': {
        const leader = this.leader(pick)
        if (leader === null) return false
        network.isolate(leader.address)
        this.later(forMs, () => network.healPartition([leader.address]))
        return true
      }
      case 'strand-leader':
        return this.strandLeader(pick, amount, forMs)
      case 'partition': {
        const side = machines.filter((_, i) => ((pick >> i) & 1) === 1).map(each => each.address)
        if (side.length === 0 || side.length === machines.length) return false
        network.partition(side)
        this.later(forMs, () => network.healPartition(side))
        return true
      }
      case 'one-way':
        if (other === machine) return false
        network.disconnect(machine.address, other.address)
        this.later(forMs, () => network.uncut(machine.address, other.address))
        return true
      case 'clog':
        if (other === machine) return false
        network.clog(machine.address, other.address, forMs)
        return true
      // Its connections stay open. Nothing is refused, and data in flight arrives when the fault ends.
      case 'hang-leader': {
        const leader = this.leader(pick)
        if (leader === null) return false
        for (const { address } of machines) {
          network.clog(leader.address, address, forMs)
          network.clog(address, leader.address, forMs)
        }
        return true
      }

      // Clocks.
      case 'wall-step': {
        // Only one clock steps at a time, because two of three must be correct to determine the time. A sole voter
        // starts with only its own.
        if (this.hasSingleVoters || machines.some(each => each.wallOffsetMs !== 0)) return false
        if (machines.some(each => each.remembersWrongClock)) return false
        const size = [1_000, 4_000, 30_000, dayMs, 365 * dayMs * 3][Math.floor(pick / 64) % 5]!
        machine.setWall(size * (amount - 0.5) * 2)
        this.later(forMs, () => machine.setWall(0))
        return true
      }

      case 'clock-steps': {
        // Models a shared host or a shared NTP server. While a cluster is starting, it has only wall clocks.
        if (machines.some(each => each.wallOffsetMs !== 0 || !each.knowsTime)) return false
        const isFollowed = forMs > clockLimits.holdMs - clockLimits.freshMs
        // Accepted steps stay within the five minutes that a session may be ahead, because clients here have correct
        // clocks.
        const sizes = isFollowed ? [20_000, 60_000, 240_000] : [20_000, hourMs * 2, dayMs, 365 * dayMs * 2]
        const offMs = sizes[pick % sizes.length]! * (amount < 0.7 ? 1 : -1)
        this.stepAll(offMs)
        cluster.coverage.see(isFollowed ? 'clocksStayedOff' : 'clocksStepped')
        this.later(forMs, () => this.stepAll(0))
        return true
      }

      // Disks.
      case 'log-stuck':
        if (machine.log.hadErrors) return false
        machine.log.fail(amount < 0.5 ? 'full' : 'hung')
        this.later(forMs, () => machine.log.repair())
        return true
      case 'disk-stall':
        if (machine.node === null || !this.stall(machine, forMs)) return false
        if (forMs > 2_000) cluster.coverage.see('diskStalled')
        return true
      case 'disk-full':
        if (this.fullDisks.has(machine) || this.isSpared(machine)) return false
        this.fullDisks.set(machine, machine.disk.fill(Math.floor(amount * 4_096)))
        this.later(forMs, () => this.freeSpace(machine))
        return true
      case 'disk-error': {
        if (machine.node === null || machine.disk.fault !== null) return false
        const operation = (['write', 'sync', 'sync', 'read'] as const)[Math.floor(pick / 64) % 4]!
        machine.disk.failOnce(operation)
        if (operation !== 'read') this.failed.add(machine.node)
        return true
      }
      case 'disk-dead':
        if (machine.disk.fault !== null) return false
        machine.disk.fault = (operation, path) =>
          operation === 'read' ? null : Object.assign(new Error(`EIO: ${path}`), { code: 'EIO' })
        this.later(forMs, () => this.repairDisk(machine))
        return true
      case 'read-errors':
        if (machine.node === null || machine.disk.fault !== null || this.isSpared(machine)) return false
        machine.disk.fault = (operation, path) => {
          if (operation !== 'read') return null
          cluster.coverage.see('readFailed')
          return Object.assign(new Error(`EIO: ${path}`), { code: 'EIO' })
        }
        this.later(forMs, () => {
          machine.disk.fault = null
        })
        return true
      case 'row-corruption':
        return this.corruptRows(machine, draw.uint32(), amount)
      case 'corruption':
      case 'misdirected':
        return this.damage(kind, machine, draw.uint32(), amount)
      case 'wipe':
        return this.wipe(machine, pick)

      // Members.
      case 'join': {
        if (machines.length >= machinesMax) return false
        const joiner = cluster.add()
        // Some joining nodes run the old release, and are rejected if the cluster has moved on.
        if (pick % 2 === 0) joiner.release = this.newest
        this.joiners.add(joiner)
        this.start(joiner)
        return true
      }
      case 'leave':
        return this.leave(machine)
      case 'transfer':
        return this.transfer(machine, other)
      case 'hold-moves': {
        const via = this.serving()
        if (via === null) return false
        via.administration.pauseRebalance(true).catch(() => {})
        this.later(forMs, () => this.resumeMoves())
        return true
      }
    }
  }

  /** The machine that leads a group, or null if there is none. */
  private leader(pick: number): SimMachine | null {
    const groups = [metaGroup, ...Array(this.cluster.settings.shardCount).keys()]
    return this.leaderOf(groups[Math.floor(pick / 64) % groups.length]!)
  }

  private leaderOf(group: number): SimMachine | null {
    return this.cluster.machines.find(({ node }) => node?.host.group(group)?.isLeader === true) ?? null
  }

  /** Returns false if the machine is not running or must not crash now. It restarts after `downMs`. */
  crash(machine: SimMachine, downMs: number): boolean {
    const { world } = this.cluster
    if (machine.node === null || this.isSpared(machine)) return false
    machine.crash()
    this.downUntilMs.set(machine, world.nowMs + downMs)
    this.later(downMs, () => this.restart(machine))
    return true
  }

  /**
   * Models recreated pods: all machines, or all but one, return at new addresses or at each other's. Each gets the
   * addresses that are current at its start as seeds.
   */
  private move(pick: number, downMs: number): boolean {
    const { machines, coverage, world } = this.cluster
    const stays = pick % 3 === 0 ? machines[Math.floor(pick / 64) % machines.length] : null
    const movers = machines.filter(each => each !== stays && each.ended !== 'left')
    if (movers.length === 0 || movers.some(each => this.isSpared(each) || each.clock.isPaused)) return false
    const before = movers.map(each => each.address)
    const isSwap = movers.length > 1 && Math.floor(pick / 8) % 3 === 0
    for (const each of movers) this.crash(each, downMs * world.random.next())
    for (const [i, each] of movers.entries())
      each.moveTo(isSwap ? before[(i + 1) % before.length]! : `${each.nodeId}:${++this.moves}`)
    if (isSwap) coverage.see('addressesSwapped')
    else if (stays === null) coverage.see('allMoved')
    return true
  }

  /** The number of ports assigned, including the first one of each machine. */
  private moves = 1

  private restartCleanly(machine: SimMachine, downMs: number): boolean {
    const { world, coverage } = this.cluster
    const { node } = machine
    if (node === null || machine.clock.isPaused || !node.isServing()) return false
    this.downUntilMs.set(machine, world.nowMs + 10_000)
    void machine.stop().then(() => {
      if (machine.node !== null) return
      coverage.see('cleanStop')
      this.downUntilMs.delete(machine)
      world.at(downMs, () => this.restart(machine))
    })
    return true
  }

  /** A stalled journal cannot seal data that may have been corrupted, so such a disk is spared briefly. */
  stall(machine: SimMachine, forMs: number): boolean {
    const { nowMs } = this.cluster.world
    // Nothing would end a stall that starts after the healing.
    if (this.isOver || this.isSpared(machine)) return false
    this.stalledUntilMs.set(machine, nowMs + forMs + sealedMs)
    machine.disk.stall()
    this.later(forMs, () => machine.disk.unstall())
    return true
  }

  private freeSpace(machine: SimMachine): void {
    this.fullDisks.get(machine)?.()
    this.fullDisks.delete(machine)
  }

  private repairDisk(machine: SimMachine): void {
    machine.disk.fault = null
    machine.disk.unstall()
    this.freeSpace(machine)
  }

  // --- Permanent damage ----------------------------------------------------------------------------------------------

  /** Whether every group with a voter on this machine has two other healthy voters. */
  private canLose(machine: SimMachine): boolean {
    if (this.victim !== null && this.victim !== machine) return false
    const { invariants } = this.cluster
    if (invariants === null) return false
    let isVoter = false
    for (const { configurations, lastConfiguration } of invariants.groups.values()) {
      const its = configurations.get(lastConfiguration)?.voters
      if (its === undefined) continue
      const isLocal = (id: number) => invariants.ledgers.get(id)?.node === machine.nodeId
      if (![...its.voters, ...its.votersOutgoing].some(isLocal)) continue
      isVoter = true
      if (its.votersOutgoing.length > 0 || its.voters.length < 3) return false
      // A voter uses a joint configuration until it learns that the exit is committed, and so needs the old majority.
      const received = Math.min(...its.voters.map(id => invariants.ledgers.get(id)?.commit ?? 0))
      const isNeeded = (old: readonly number[]) => old.length < 3 && old.some(isLocal)
      const from = Math.max(...[...configurations.keys()].filter(index => index <= received))
      if ([...configurations].some(([index, { voters }]) => index >= from && isNeeded(voters.votersOutgoing)))
        return false
    }
    return isVoter && this.leaver === null
  }

  private get hasSingleVoters(): boolean {
    const groups = [...(this.cluster.invariants?.groups.values() ?? [])]
    return groups.some(
      ({ configurations, lastConfiguration }) =>
        (configurations.get(lastConfiguration)?.voters.voters.length ?? 0) < 3,
    )
  }

  private damage(kind: FaultKind, machine: SimMachine, where: number, amount: number): boolean {
    const { world } = this.cluster
    if (machine.clock.isPaused || this.emptied.has(machine) || !this.canLose(machine)) return false
    if ((this.stalledUntilMs.get(machine) ?? 0) > world.nowMs) return false
    // Corruption of a last frame without a seal looks like a torn write. A failing or full disk can prevent the seal.
    if (machine.node === null && !machine.hasLeftSeal) return false
    if (machine.node !== null && (this.failed.has(machine.node) || this.fullDisks.has(machine))) return false
    const names = machine.disk.list('journal').map(name => `journal/${name}`)
    const path = names[where % Math.max(1, names.length)]
    if (path === undefined) return false
    if (machine.disk.fault !== null) return false
    const file = machine.disk.open(path)
    const bytes = file.read(0, file.size())
    file.close()
    const written = bytes.findLastIndex(byte => byte !== 0)
    if (written < 1_024 || this.lostPages.has(machine)) return false
    // A lost page is the only damage to its journal, because other damage could hit the seal that reveals it.
    const losesPage = where % 5 < 2 && !machine.isDamaged
    this.victim = machine
    machine.isDamaged = true
    if (losesPage) {
      this.lostPages.add(machine)
      if (where % 5 === 0) loseLastPage(machine)
      else machine.disk.losePage(path, Math.floor(written * amount))
    } else if (kind === 'corruption') {
      const seal = sealIn(bytes)
      for (let i = 0; i <= where % 3; i++) {
        const at = Math.floor(written * ((amount + i * 0.37) % 1))
        const isInSeal = seal !== null && at >= seal && at < seal + frameAlignment
        // The last frame and its seal are never corrupted together, just as an unsealed frame never is.
        if (isInSeal && i > 0) continue
        machine.disk.flipBit(path, at, where % 8)
        if (isInSeal) break
      }
    } else {
      // A misdirected write: one sector lands in the place of another.
      const from = Math.floor((written * amount) / 512) * 512
      const to = Math.floor((where % written) / 512) * 512
      if (from === to) return false
      for (let i = 0; i < 512; i++) {
        const change = bytes[to + i]! ^ (bytes[from + i] ?? 0)
        for (let bit = 0; bit < 8; bit++)
          if (((change >> bit) & 1) === 1) machine.disk.flipBit(path, to + i, bit)
      }
    }
    this.sparedUntilMs.set(machine, world.nowMs + this.sealMs(machine))
    if (where % 4 > 0) this.later(sealedMs + amount * 1_000, () => this.crash(machine, 500 * amount))
    return true
  }

  /** The time after which a write is definitely sealed, allowing for a late timer. */
  private sealMs({ clockFaults: { lateMeanMs, stallMsMax } }: SimMachine): number {
    return sealedMs + 10 * lateMeanMs + stallMsMax
  }

  private isSpared(machine: SimMachine): boolean {
    return (this.sparedUntilMs.get(machine) ?? 0) > this.cluster.world.nowMs
  }

  /** Makes rows unreadable, and then usually restarts the node so that its replicas start from the remaining rows. */
  private corruptRows(machine: SimMachine, where: number, amount: number): boolean {
    if (machine.clock.isPaused || this.emptied.has(machine) || !this.canLose(machine)) return false
    if (machine.corruptRow() === null) return false
    for (let i = where % 8; i > 0; i--) machine.corruptRow()
    this.victim = machine
    machine.isDamaged = true
    this.cluster.coverage.see('rowCorrupted')
    if (where % 4 > 0) this.later(amount * 3_000, () => this.crash(machine, 500 * amount))
    return true
  }

  private wipe(machine: SimMachine, pick: number): boolean {
    if (this.emptied.has(machine) || !this.canLose(machine)) return false
    this.victim = machine
    machine.isDamaged = true
    this.repairDisk(machine)
    machine.wipe()
    this.emptied.add(machine)
    // The operator starts it without notifying the cluster, which must reject it.
    if (pick % 3 === 0) this.later(200, () => this.start(machine))
    return true
  }

  private stepAll(offMs: number): void {
    this.cluster.clockSteps.set(offMs, this.cluster.world.nowMs)
    for (const machine of this.cluster.machines) machine.setWall(offMs)
  }

  // --- Members --------------------------------------------------------------------------------------------------------

  private leave(machine: SimMachine): boolean {
    const via = this.serving()
    const alive = this.cluster.machines.filter(each => each.ended !== 'left').length
    if (this.leaver !== null || this.victim !== null || via === null || alive < 4) return false
    if (machine.ended === 'left') return false
    this.leaver = machine
    via.administration.leave(machine.nodeId, false).then(
      () => this.onLeaving(machine),
      () => {
        this.leaver = null
      },
    )
    return true
  }

  /**
   * Leaves a leader that lost and regained leadership with only a minority. Nothing from its first term may make it
   * mistake that minority for a quorum.
   */
  private strandLeader(pick: number, amount: number, forMs: number): boolean {
    const { machines, network } = this.cluster
    const leader = this.leader(pick)
    const first = pick % machines.length
    const others = [...machines.slice(first), ...machines.slice(0, first)].filter(each => each !== leader)
    if (leader === null || others.length === 0) return false
    this.transfer(leader, others.at(-1)!)
    this.later(200, () => this.transfer(others.at(-1)!, leader))
    this.later(300 + 400 * amount, () => {
      const minority = others.slice(0, Math.floor((machines.length - 3) / 2))
      const side = [leader, ...minority].map(each => each.address)
      network.partition(side)
      this.onStranded(leader, forMs)
      this.later(forMs, () => network.healPartition(side))
    })
    return true
  }

  private transfer(machine: SimMachine, to: SimMachine): boolean {
    const { node } = machine
    if (node === null || to === machine) return false
    let isAny = false
    for (const replica of node.host.all()) {
      if (!replica.isLeader) continue
      isAny = true
      node.controller.transfer(replica.group, to.nodeId)
    }
    return isAny
  }
}

/** The position of the final seal in a journal file, or null if it has none. */
function sealIn(bytes: Bytes): number | null {
  let last: FrameHeader | null = null
  for (let at = 0; at < bytes.byteLength; at += frameAlignment) {
    const header = decodeHeader(bytes, at)
    if (header !== null && header.sequence > (last?.sequence ?? 0)) last = header
  }
  return last !== null && (last.flags & sealFlag) !== 0 ? last.position : null
}
