import assert from 'node:assert/strict'
import { it } from 'node:test'
import { emptyBytes } from '../../../src/base/lib/bytes.ts'
import { boot, call, finish, replicaOf, settleMs, wait } from '../by-hand.ts'
import { hasShards, requestShards } from './double-shards.ts'

/** Stops the only node this long after a doubling's hold has begun. Returns what its watch gets after the restart. */
async function resumed(afterMs: number): Promise<string> {
  const cluster = await boot(1, 1)
  const machine = cluster.machines[0]!
  const options = { key: null, prefix: emptyBytes, from: null }
  const watch = await finish(cluster, machine.node!.watches.open(options))
  const read = async () => {
    for (;;) await watch.next(1_000, 100)
  }
  read().catch(() => watch.close())
  await requestShards(cluster, 2)
  assert.ok(
    await wait(cluster, 5_000, () => machine.node!.controller.metadata!.doubling?.phase === 'holding'),
  )
  await wait(cluster, afterMs)
  await finish(cluster, machine.stop())
  await finish(cluster, machine.start())
  assert.ok(await wait(cluster, settleMs, () => hasShards(cluster, 2)))
  await call(cluster, machine, 'SET', 'key', 'new')
  const next = await finish(cluster, machine.node!.watches.open({ ...options, from: watch.cursor }))
  const result = next.next(1_000, 1_000).then(
    ({ kind }) => kind,
    error => error.code,
  )
  return finish(cluster, result)
}

it('a watch continues after the only node was shut down in the pause of a doubling', async () => {
  const failed: string[] = []
  for (const afterMs of [0, 2, 4, 6, 8, 10, 12, 15, 20, 30, 100]) {
    const result = await resumed(afterMs)
    if (result !== 'changes') failed.push(`${afterMs} ms: ${result}`)
  }
  assert.deepEqual(failed, [])
})

for (const hasReplica of [true, false])
  it(`a watch at a node ${hasReplica ? 'with' : 'without'} the shard continues after all nodes have crashed in the pause of a doubling`, async () => {
    const cluster = await boot(4, 3)
    const machine = cluster.machines.find(each => (replicaOf(each) !== undefined) === hasReplica)!
    const { streams, watches } = machine.node!
    const options = { key: null, prefix: emptyBytes, from: null }
    const watch = await finish(cluster, watches.open(options))
    // Like a client, the test learns a cursor only when the node sends one.
    let sent = watch.cursor
    const read = async () => {
      for (;;) {
        const result = await watch.next(1_000, Number.POSITIVE_INFINITY)
        if (result.kind === 'changes' || result.isCursorDue) sent = watch.cursor
      }
    }
    read().catch(() => watch.close())
    // A record advances the shard without a change for the watch, and makes the doubling write a checkpoint.
    const limits = { retentionMs: null, retentionBytes: null }
    await finish(cluster, streams.create({ name: 'events', partitions: 1, ifMissing: false, ...limits }))
    // A node without the shard then waits in a long poll, which a record does not end.
    await wait(cluster, 2_000)
    const records = [{ key: null, value: Uint8Array.of(1), headers: [], type: 0 }]
    await finish(
      cluster,
      streams.produce({ stream: 'events', partition: 0, records, session: null, timeoutMs: 5_000 }),
    )
    // The nodes with the shard are ready last, as if their checkpoints took a while.
    for (const { node, clock } of cluster.machines.filter(each => replicaOf(each) !== undefined)) {
      const announce = node!.watches.announceCursors.bind(node!.watches)
      node!.watches.announceCursors = spreadMs => void clock.after(10, () => announce(spreadMs))
    }
    await requestShards(cluster, 2)
    assert.ok(
      await wait(cluster, 5_000, () => machine.node!.controller.metadata!.doubling?.phase === 'holding'),
    )
    for (const each of cluster.machines) each.crash()
    for (const each of cluster.machines) void each.start()
    assert.ok(await wait(cluster, settleMs, () => hasShards(cluster, 2) && cluster.isSettled(4)))
    await call(cluster, machine, 'SET', 'key', 'new')
    const next = await finish(cluster, machine.node!.watches.open({ ...options, from: sent }))
    assert.equal((await finish(cluster, next.next(1_000, 1_000))).kind, 'changes')
  })
