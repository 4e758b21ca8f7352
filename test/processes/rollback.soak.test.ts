/** An upgrade from the previous release, which is built from the Git history, and the way back. The final upgrade is followed by a doubling. */
import assert from 'node:assert/strict'
import { execFile } from 'node:child_process'
import { randomUUID } from 'node:crypto'
import { it } from 'node:test'
import { promisify } from 'node:util'
import { levelMin, supportedLevel } from '../../src/base/feature-levels.ts'
import { double, levelOf, previousCommit, reachesLevel, underFullLoad } from '../compatibility/under-load.ts'
import { Cluster, eventually } from '../support/cluster-harness.ts'
import type { NodeProcess } from '../support/cluster-node.ts'
import { programPath } from '../support/cluster-program.ts'
import { buildCommit, hasCommit } from '../support/other-commit.ts'
import { Secured } from '../support/secured.ts'
import { checkShards, loadShards } from './shard-data.ts'

const skip = !hasCommit(previousCommit)
const held = { FEATURE_LEVEL_MAX: String(levelMin) }

/** Retries under one idempotency key, so the request is applied once. */
function send(node: NodeProcess, method: string, path: string, body?: string): Promise<string> {
  const key = `${Date.now().toString(16).padStart(12, '0')}7${randomUUID().replaceAll('-', '').slice(13)}`
  return eventually(`${method} ${path}`, 30_000, async () => {
    const response = await fetch(`http://${node.address}${path}`, {
      method,
      headers: { 'idempotency-key': key },
      body: body ?? null,
    })
    const text = await response.text()
    assert.ok(response.ok, text)
    return text
  })
}

/** One node is killed instead of stopped, so that the other release replays its journal. */
async function restartEach(
  cluster: Cluster,
  program: string,
  env: Record<string, string>,
  afterEach: (node: NodeProcess) => Promise<void>,
): Promise<void> {
  for (const [i, node] of cluster.nodes.entries()) {
    await (i === 1 ? node.kill() : node.stop())
    node.program = program
    node.env = env
    node.start()
    await cluster.settled()
    await afterEach(node)
  }
}

it('a cluster held by feature_level_max returns to the previous release under load', { skip }, async () => {
  const old = buildCommit(previousCommit)
  await Cluster.with({ nodes: 3, shardCount: 4, program: old }, async cluster => {
    let rounds = 0
    const work = async (node: NodeProcess) => {
      const commands = [
        'INCR n',
        'HSET h f v',
        'RPUSH l x',
        'ZADD z 1 m',
        'SET e v PX 50',
        'GEO.SAVE g o 1 2',
      ]
      for (const command of commands) await send(node, 'POST', '/command', JSON.stringify({ command }))
      await send(node, 'POST', '/streams/s/records?partition=0', 'record')
      rounds++
      assert.equal(await send(node, 'GET', '/kv/n'), String(rounds))
      assert.equal((await send(node, 'GET', '/streams/s/records')).trim().split('\n').length, rounds)
    }
    const restartAll = (program: string, env: Record<string, string>) =>
      restartEach(cluster, program, env, work)
    await send(cluster.node(1), 'PUT', '/streams/s')
    await work(cluster.node(1))

    await underFullLoad(cluster, async writesMore => {
      await restartAll(programPath(), held)
      await writesMore()
      const { featureLevel, nodes } = await cluster.status(cluster.node(1))
      assert.equal(featureLevel, levelMin)
      assert.ok(nodes.every(node => node.releaseFeatureLevel === supportedLevel))

      await restartAll(old, {})
      await writesMore()
      await promisify(execFile)(process.execPath, [old, 'verify', '--node', cluster.node(1).address])

      await restartAll(programPath(), {})
      await reachesLevel(cluster, supportedLevel)
      await work(cluster.node(2))
      await double(cluster)
      await work(cluster.node(3))
    })
  })
})

it('a cluster with TLS, users and rules is upgraded under load, and returns', { skip }, async () => {
  const old = buildCommit(previousCommit)
  await Cluster.with({ nodes: 3, shardCount: 4, program: old, secured: new Secured() }, cluster =>
    underFullLoad(cluster, async writesMore => {
      await restartEach(cluster, programPath(), held, writesMore)
      assert.equal(await levelOf(cluster), levelMin)
      await restartEach(cluster, old, {}, writesMore)
      await restartEach(cluster, programPath(), {}, writesMore)
      await reachesLevel(cluster, supportedLevel)
      await double(cluster)
    }),
  )
})

it('snapshots pass from the previous release to this one and back', { skip }, async () => {
  const old = buildCommit(previousCommit)
  const shardCount = 2
  await Cluster.with({ nodes: 1, shardCount, program: old, env: held }, async cluster => {
    await loadShards(cluster)
    for (const program of [programPath(), old]) {
      const sender = cluster.nodes.at(-1)!
      const receiver = await cluster.add()
      receiver.program = program
      receiver.start()
      await cluster.settled()
      const { counters } = await cluster.client.stats(receiver.address)
      assert.ok(counters.snapshots_received! >= shardCount, JSON.stringify(counters))
      await checkShards(sender, receiver)
    }
  })
})
