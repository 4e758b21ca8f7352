/** Gives a machine's journal and rows one limited volume, which the real code for disk space manages. */
import { silentLogger as log } from '../../src/base/lib/logger.ts'
import { DiskSpace } from '../../src/storage/disk-space.ts'
import type { Journal } from '../../src/storage/journal/journal.ts'
import { SpaceReclaimer } from '../../src/storage/space-reclaimer.ts'
import type { SimMachine } from './sim-cluster.ts'

export class SimVolume {
  bytes: number
  /** That of the running process. */
  space!: DiskSpace
  private readonly machine: SimMachine
  private readonly reserveBytes: number

  private constructor(machine: SimMachine, bytes: number, reserveBytes: number) {
    this.machine = machine
    this.bytes = bytes
    this.reserveBytes = reserveBytes
  }

  static mount(machine: SimMachine, bytes: number, reserveBytes: number): void {
    const volume = new SimVolume(machine, bytes, reserveBytes)
    machine.volume = volume
    // Rows are not in files of the simulated disk.
    Object.defineProperty(machine.disk, 'capacityBytes', {
      get: () => volume.bytes - volume.sum('flushedBytes'),
    })
  }

  /** Takes all free space but this much, counting the reserve as free. */
  leave(bytes: number): void {
    this.bytes -= this.machine.disk.freeBytes() + this.space.reservedBytes - bytes
  }

  /** Connects a starting process as src/server/start-node.ts does. */
  open(journal: Journal): DiskSpace {
    const { machine, reserveBytes } = this
    const { disk, clock } = machine
    this.space = new DiskSpace({
      disk,
      clock,
      log,
      reserveBytes,
      pendingBytes: () => this.sum('memtableBytes'),
    })
    new SpaceReclaimer({
      clock,
      log,
      journal,
      state: {
        measure: async () => ({ usedBytes: this.sum('flushedBytes'), reusableBytes: 0 }),
        punch: async () => ({ kind: 'done' }),
        repack: async () => false,
      },
      isShort: () => this.space.isShort,
      spareMargins: () => machine.node?.evictor.spareMargins ?? Number.POSITIVE_INFINITY,
      checkpointSoon: () => machine.node?.host.checkpointer.checkpointSoon(),
    }).start()
    return this.space
  }

  private sum(size: 'flushedBytes' | 'memtableBytes'): number {
    return [...(this.machine.node?.host.all() ?? [])].reduce((sum, { state }) => sum + state[size], 0)
  }
}
