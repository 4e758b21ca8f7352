import { shortList } from '../../../base/lib/short-list.ts'
import type { Replica } from '../replica/replica.ts'

/** The replicas that the next turn processes, in the order in which they were added. A Set would cost ten times as much. */
export class DirtyReplicas {
  private replicas: Replica[] = []

  add(replica: Replica): void {
    if (replica.isDirty) return
    replica.isDirty = true
    this.replicas.push(replica)
  }

  /** Empties the list, and returns the replicas that still exist. A checkpoint may finish after its replica was destroyed. */
  take(existing: { get(id: number): Replica | undefined }): readonly Replica[] {
    const { replicas } = this
    this.replicas = shortList()
    let count = 0
    for (const replica of replicas) {
      replica.isDirty = false
      if (existing.get(replica.id) === replica) replicas[count++] = replica
    }
    if (count < replicas.length) replicas.length = count
    return replicas
  }
}
