/** Upgrades from releases before the previous one, whose nodes this release does not accept as peers. */
import assert from 'node:assert/strict'
import { it } from 'node:test'
import { levelMin, supportedLevel } from '../../src/base/feature-levels.ts'
import { Cluster, eventually } from '../support/cluster-harness.ts'
import type { NodeProcess } from '../support/cluster-node.ts'
import { programPath } from '../support/cluster-program.ts'
import { buildCommit, hasCommit } from '../support/other-commit.ts'
import { levelOf, reachesLevel, roundhouse, underLoad } from './under-load.ts'

const commits = { '0.5.0': 'e74840d2', '0.14.0': 'a0c25117' }
const upgradeStep = /upgrade node by node to 0\.15\.0 .* or stop all nodes/

function startUpgraded(node: NodeProcess): void {
  node.program = programPath()
  node.start()
}

for (const [release, commit] of Object.entries(commits))
  it(
    `killed nodes of release ${release} continue with one lagging and one missing`,
    { skip: !hasCommit(commit) },
    () =>
      Cluster.with({ nodes: 3, shardCount: 4, program: buildCommit(commit) }, cluster =>
        underLoad(cluster, async writesMore => {
          const [current, missing, lagging] = [cluster.node(1), cluster.node(2), cluster.node(3)]
          await lagging.kill()
          await writesMore()
          await Promise.all([current.kill(), missing.kill()])
          for (const node of [lagging, current]) startUpgraded(node)
          await writesMore()
          // The missing member keeps the recorded level where it was.
          assert.equal(await levelOf(cluster), levelMin)

          const joiner = await cluster.add()
          joiner.start()
          assert.notEqual((await joiner.ended).code, 0)
          assert.match(joiner.output, /upgrade it to the release that the other nodes run/)
          startUpgraded(joiner)
          await eventually('the new node is a member', 60_000, async () =>
            (await cluster.status(current)).nodes.some(
              ({ nodeId, state }) => nodeId === joiner.id && state === 'alive',
            ),
          )
          await roundhouse(cluster, 'leave', missing.id)
          await cluster.settled()
          await reachesLevel(cluster, supportedLevel)
        }),
      ),
  )

it(
  'a mistaken rolling upgrade from release 0.14.0 loses nothing',
  { skip: !hasCommit(commits['0.14.0']) },
  () =>
    Cluster.with({ nodes: 3, shardCount: 4, program: buildCommit(commits['0.14.0']) }, cluster =>
      underLoad(cluster, async writesMore => {
        const last = cluster.node(3)
        for (const node of cluster.nodes) {
          await node.stop()
          startUpgraded(node)
          if (node === last) break
          await eventually('the new node names an old one', 30_000, () =>
            node.output.includes('node3 runs release 0.14.0'),
          )
          assert.match(node.output, upgradeStep)
          // First the two old nodes have a majority, and then the two new ones.
          await writesMore()
        }
        await cluster.settled()
        await reachesLevel(cluster, supportedLevel)
      }),
    ),
)
