import { emptyBytes } from '../../base/lib/bytes.ts'
import type { ReplicaState } from '../../cluster/shard/ports.ts'
import { Halves } from '../../core/keyspace/doubling/halves.ts'
import type { Parent } from '../../core/keyspace/doubling/rules.ts'

const stepRows = 10_000

/** Divides the checkpoint of a parent between two empty states as its replicas have done, in bounded memory. */
export async function splitShard(
  parent: ReplicaState,
  children: readonly [ReplicaState, ReplicaState],
  place: Parent,
  memtablesBytesMax: number,
  signal?: AbortSignal,
): Promise<void> {
  const halves = new Halves(parent, children, place)
  while (!halves.step(stepRows)) {
    signal?.throwIfAborted()
    if (children[0].memtableBytes + children[1].memtableBytes < memtablesBytesMax) continue
    for (const child of children) await child.checkpoint({ index: 0, term: 0, configuration: emptyBytes })
  }
  halves.finish()
  const { index, term } = parent.checkpointed!
  for (const child of children) {
    await child.inheritRecords(parent)
    await child.checkpoint({ index, term, configuration: emptyBytes })
  }
}
