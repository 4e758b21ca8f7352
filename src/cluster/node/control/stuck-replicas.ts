import type { Replica } from '../../shard/replica/replica.ts'

const stuckMs = 10_000
/** The entry of a restore downloads and loads a whole image. */
const loadingStuckMs = 600_000
/** A process that was paused has had no chance to apply anything, however much time has passed. */
const stuckRounds = 3

/** Finds the replicas that have committed entries and apply none. To Raft they look healthy, because their logs are in sync. */
export class StuckReplicas {
  private readonly waits = new WeakMap<
    Replica,
    { readonly index: number; readonly sinceMs: number; rounds: number }
  >()

  /** Returns their groups in order. It must be called in every round of gossip. */
  find(replicas: Iterable<Replica>, nowMs: number): number[] {
    const groups: number[] = []
    for (const replica of replicas) {
      const { appliedIndex: index } = replica
      const wait = this.waits.get(replica)
      // The leader reports a replica that installs a snapshot.
      if (replica.raft.raft.log.committed <= index || replica.isInstalling) this.waits.delete(replica)
      else if (wait?.index !== index) this.waits.set(replica, { index, sinceMs: nowMs, rounds: 0 })
      else if (
        ++wait.rounds >= stuckRounds &&
        nowMs - wait.sinceMs >= (replica.images.awaitedLoad === null ? stuckMs : loadingStuckMs)
      )
        groups.push(replica.group)
    }
    return groups.sort((a, b) => a - b)
  }
}
