/**
 * Makes the sync of a downloaded snapshot, its install, or the journal write that follows so slow that another leader offers a
 * later snapshot meanwhile. The invariants check that the replica ends with the rows and the log of one of them.
 */
import { sum } from '../../src/base/lib/lists.ts'
import type { Prng } from '../../src/base/lib/prng.ts'
import type { StagedSnapshot } from '../../src/cluster/shard/ports.ts'
import type { Replica } from '../../src/cluster/shard/replica/replica.ts'
import type { FaultInjector } from './fault-injector.ts'
import type { Mix } from './mix.ts'
import type { SimCluster, SimMachine } from './sim-cluster.ts'

const slowMsMax = 2_500
/** More would keep a replica behind for the whole run. */
const installsMax = 4
const downloadsMax = 3
/** A download from a node that does not respond fails within this time. */
const abandonMsMax = 60_000

/** The private members of a snapshot receiver. */
interface ReceiverInside {
  readonly incoming: ReadonlyMap<number, { readonly staged: StagedSnapshot }>
  download(replica: Replica, node: string, incoming: { readonly isCanceled: boolean }): Promise<void>
}

/** Call it when the run is over. An offer that is never released would block the next one. Returns what is wrong, or null. */
export async function wrongOffers({ machines, world, settings }: SimCluster): Promise<string | null> {
  const offersOf = ({ node }: SimMachine) =>
    node === null
      ? []
      : [...(node.host.snapshotReceiver as unknown as ReceiverInside).incoming]
          .filter(([id]) => node.host.replica(id)?.halted === null)
          .map(([, { staged }]) => staged.manifest)
  const holder = () => machines.find(machine => offersOf(machine).length > 0)
  // A replica may have fallen behind during the last calls, and its download is no faster than the bandwidth.
  const parts = machines.flatMap(offersOf).flatMap(manifest => manifest.parts)
  const pullMs = (1_000 * sum(parts.map(({ bytes }) => bytes))) / settings.rebalanceBytesPerSecond
  if (holder() !== undefined)
    await world.run(world.nowMs + abandonMsMax + pullMs, () => holder() === undefined)
  const machine = holder()
  return machine === undefined ? null : `${machine.nodeId} still holds the offer of a snapshot at the end`
}

export class InstallFaults {
  private readonly cluster: SimCluster
  private readonly injector: FaultInjector
  private readonly random: Prng
  private left = installsMax
  private downloadsLeft: number
  /** Ends the slow sync of a download that was canceled, so that it completes while its successor is in flight. */
  private readonly syncs = new WeakMap<Replica, () => void>()
  /** The replicas whose next download is such a successor, and is not disturbed. */
  private readonly spared = new WeakSet<Replica>()

  constructor(cluster: SimCluster, injector: FaultInjector, random: Prng, mix: Mix) {
    this.downloadsLeft = mix.disturbsDownloads ? downloadsMax : 0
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
      this.syncs.get(replica)?.()
    }
    this.slowDownloads(machine, receiver as unknown as ReceiverInside)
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
    this.left = this.downloadsLeft = 0
  }

  private slowDownloads(machine: SimMachine, receiver: ReceiverInside): void {
    const { clock } = machine
    const download = receiver.download.bind(receiver)
    receiver.download = (replica, node, incoming) => {
      const downloading = download(replica, node, incoming)
      if (this.downloadsLeft === 0) return downloading
      this.downloadsLeft--
      return downloading.then(async () => {
        if (this.spared.delete(replica)) return
        this.changeLeader(machine, replica.group, 0)
        await new Promise<void>(resolve => {
          clock.soon(this.random.next() * slowMsMax, resolve)
          this.syncs.set(replica, () => {
            if (incoming.isCanceled) resolve()
          })
        })
        this.syncs.delete(replica)
        if (!incoming.isCanceled) return
        this.cluster.coverage.see('offerDuringDownload')
        this.spared.add(replica)
      })
    }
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
