/** A simulated cluster of two shards, in which a test can stop a coordinator at a chosen step. */
import assert from 'node:assert/strict'
import { slotsOfShard, tagOfSlot } from '../../../src/base/api/slot.ts'
import { fromUtf8 } from '../../../src/base/lib/bytes.ts'
import type { Node } from '../../../src/cluster/node/node.ts'
import { execute, plainCall } from '../../../src/cluster/node/ports.ts'
import { thisRelease } from '../../../src/core/commands/machine/release.ts'
import { textOf } from '../client.ts'
import { withSession } from '../scripted-calls.ts'
import { SimCluster } from '../sim-cluster.ts'

const shardCount = 2
/** Shard 0 prepares, and shard 1 is the primary. */
export const keys = [0, 1].map(shard => `{${tagOfSlot(slotsOfShard(shard, shardCount).from)}}key`)

/** With `hasSessions`, transactions end with COMMIT instead of committing in parallel. */
export async function start(nodes: number, hasSessions = false, release = thisRelease) {
  // The journal retains nothing, so a new replica needs a snapshot.
  const hostLimits = { entriesRetained: 0, neededEntriesMax: 0, entriesBetweenCheckpointsMax: 1 }
  const cluster = new SimCluster(3, { isWatched: true, shardCount, hostLimits })
  const { world } = cluster
  assert.ok(await cluster.boot(nodes, machine => Object.assign(machine, { release })))
  const first = cluster.machines[0]!.node!
  async function finished<T>(work: Promise<T>): Promise<T> {
    let isSettled = false
    void Promise.allSettled([work]).then(() => (isSettled = true))
    assert.ok(await world.run(world.nowMs + 20_000, () => isSettled), 'no response')
    return await work
  }
  const call = (node: Node, command: string, ...args: string[]) => {
    const plain = plainCall(command, args.map(fromUtf8), 5_000)
    return execute(node, hasSessions ? withSession(node, plain) : plain)
  }
  const mset = (value: string) => call(first, 'MSET', ...keys.flatMap(key => [key, value]))
  await finished(mset('old'))
  await world.run(world.nowMs + 100)
  return {
    cluster,
    first,
    finished,
    call,
    mset,
    read: (node: Node) =>
      finished(Promise.all(keys.map(async key => textOf((await call(node, 'GET', key)).reply)))),
    /** Starts a transaction, by default an MSET, whose coordinator stops at the step. Returns a function that lets it continue. */
    async strand(at: 'prepared' | 'committed', start = () => mset('new')) {
      const { coordinator } = first.router.transactions
      const resume = await finished(
        new Promise<() => void>(reached => {
          coordinator.onStage = step => (step === at ? new Promise<void>(reached) : undefined)
          start().catch(() => undefined)
        }),
      )
      coordinator.onStage = () => undefined
      return resume
    },
  }
}
