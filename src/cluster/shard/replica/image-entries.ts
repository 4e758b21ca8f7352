import {
  encodeImageEntry,
  hasLoaded,
  mayShareGeneration,
} from '../../../core/commands/machine/image-entry.ts'
import type { StateMachine } from '../../../core/commands/machine/machine.ts'
import { Keys } from '../../../core/keyspace/keys.ts'
import type { AwaitedLoad, Image } from '../../../core/keyspace/rows/image.ts'
import { PartitionLoads } from '../../../core/keyspace/streams/partition-loads.ts'

import type { ApplyQueue } from './apply-queue.ts'
import type { ReplicaView } from './replica-view.ts'

type Owner = ReplicaView & { readonly isPartial: boolean; readonly applyQueue: ApplyQueue }

/** A replica's part in a restore: it proposes the entry of an image, and waits in that entry until the image is loaded. */
export class ImageEntries {
  private readonly replica: Owner
  private readonly machine: StateMachine

  constructor(replica: Owner, machine: StateMachine) {
    this.replica = replica
    this.machine = machine
  }

  /** Use `Images.propose`, which retains the image. Like a sweep, the entry would outdate a series in progress. */
  propose(image: Image): boolean {
    const timestampMs =
      this.replica.isLeader && this.replica.rules.upkeep === 'go' ? this.replica.stampMs() : null
    return (
      timestampMs !== null && this.replica.raft.propose(encodeImageEntry({ timestampMs, image })) === 'ok'
    )
  }

  /** What the applied entries say about an image. */
  outcomeOf(image: Image): 'installed' | 'occupied' | 'vacant' {
    if (image.kind === 'partitions') return new PartitionLoads(new Keys(this.replica.state)).outcomeOf(image)
    if (hasLoaded(this.replica.state, image)) return 'installed'
    if (mayShareGeneration(this.replica.state, image)) return 'occupied'
    const stampMs = this.replica.stampMs()
    if (stampMs === null) throw this.replica.clockUnknown()
    return this.machine.accepts(image, stampMs) ? 'vacant' : 'occupied'
  }

  /** The load without which the entry that is partly applied cannot continue, or null. */
  get awaitedLoad(): AwaitedLoad | null {
    return this.replica.isPartial ? this.machine.awaitedLoad : null
  }

  loaded(): void {
    this.machine.noteLoaded()
    // A follower must not wait for further entries.
    this.replica.applyQueue.hurry()
  }
}
