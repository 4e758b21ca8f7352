import assert from 'node:assert/strict'
import { it } from 'node:test'
import { emptyBytes } from '../../../src/base/lib/bytes.ts'
import { boot, call, finish, settleMs, wait } from '../by-hand.ts'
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
