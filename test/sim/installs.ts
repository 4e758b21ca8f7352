/**
 * Makes the install of a snapshot, or the journal write that follows it, so slow that another leader offers a later snapshot
 * meanwhile. The invariants check that the replica ends with the rows and the log of one of them.
 */
import type { Prng } from '../../src/lib/prng.ts'
import type { FaultInjector } from './fault-injector.ts'
import type { SimCluster, SimMachine } from './sim-cluster.ts'

const slowMsMax = 2_500
/** More would keep a replica behind for the whole run. */
const installsMax = 4

export class InstallFaults {
  private readonly cluster: SimCluster
  private readonly injector: FaultInjector
  private readonly random: Prng
  private left = installsMax

  constructor(cluster: SimCluster, injector: FaultInjector, random: Prng) {
    this.injector = injector
    this.cluster = cluster
    this.random = random
    for (const machine of cluster.machines) this.attach(machine)
  }

  /** Call it for each new process. */
  attach(machine: SimMachine): void {
    if (machine.node === null) return
    const { snapshotReceiver: receiver } = machine.node.host
    const receive = receiver.receive.bind(receiver)
    receiver.receive = (replica, message) => {
      const pending = replica.raft.pendingSnapshotIndex
      if (pending > 0 && (message.snapshot?.meta.index ?? 0) > pending)
        this.cluster.coverage.see(replica.isInstalling ? 'offerDuringInstall' : 'offerAfterInstall')
      receive(replica, message)
    }
    const install = receiver.install.bind(receiver)
    receiver.install = (replica, snapshot, done) => {
      if (this.left === 0) return install(replica, snapshot, done)
      this.left--
      const slowMs = (0.4 + 0.6 * this.random.next()) * slowMsMax
      const isJournalSlow = this.random.next() < 0.4
      machine.nextTransferMs = isJournalSlow ? 0 : slowMs
      this.changeLeader(machine, replica.group, 0.3 * slowMs * this.random.next())
      install(replica, snapshot, error => {
        if (isJournalSlow) this.injector.stall(machine, slowMs)
        done(error)
      })
    }
  }

  end(): void {
    this.left = 0
  }

  private changeLeader(machine: SimMachine, group: number, afterMs: number): void {
    const { random } = this
    const { world, machines } = this.cluster
    world.at(afterMs, () => {
      const heirs = machines.filter(
        each => each !== machine && each.node?.host.group(group)?.isLeader === false,
      )
      const heir = heirs[random.below(heirs.length)]
      if (heir !== undefined) for (const { node } of machines) node?.controller.transfer(group, heir.nodeId)
    })
  }
}
