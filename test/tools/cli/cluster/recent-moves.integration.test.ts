import assert from 'node:assert/strict'
import { it } from 'node:test'
import { ListEventsResponse, RebalanceStatus } from '../../../../src/base/gen/roundhouse/v1/admin.ts'
import { connect } from '../../../../src/client/entry.ts'
import { startCluster } from '../../../../src/testing.ts'
import { rebalanceSubcommand } from '../../../../src/tools/cli/cluster/rebalance.ts'
import { runCli } from '../../../../src/tools/cli/core/cli.ts'
import { until } from '../../../wire/grpc/harness.ts'
import { fakeNode, fakeShell, statusOf } from '../fake-cluster.ts'

async function watch(address: string, ...flags: string[]): Promise<string> {
  const shell = fakeShell({ ROUNDHOUSE_NODE: address })
  const exit = await runCli(['rebalance', '--watch', ...flags], shell, [rebalanceSubcommand])
  assert.equal(exit, 0, shell.stderr.text())
  return shell.stdout.text()
}

const lastJson = (text: string) => JSON.parse(text.trimEnd().split('\n').at(-1)!)

it('rebalance --watch shows the moves of a join that is already over', async t => {
  const cluster = await startCluster({ nodes: 3, shardCount: 4 })
  const client = await connect(cluster.addresses)
  t.after(() => client.close().finally(() => cluster.stop()))
  const address = cluster.addresses[0]!
  await Promise.all(Array.from({ length: 100 }, (_, i) => client.set(`key${i}`, 'value')))
  const status = () => client.admin.status({ current: true })
  const before = await status()
  const joinedMs = Date.now()
  await cluster.add()
  await until('node4 has its share', async () => (await status()).nodes[3]?.replicas === 3, 30_000)
  const expected = (await status()).shards
    .flatMap(({ voters }, shard) =>
      before.shards[shard]!.voters.filter(node => !voters.includes(node)).map(from => ({
        from,
        to: 'node4',
        shards: [shard],
      })),
    )
    .sort((a, b) => a.from.localeCompare(b.from))

  const routes = expected.map(({ from, shards }) => `${from} +node4 +1 +${shards}\n`).join('')
  const summary = `3 replicas moved in \\d+s, finished \\d+s ago\n\nFROM +TO +REPLICAS +SHARDS\n${routes}\n`
  const text = await watch(address, '--nodes', '4')
  assert.match(text, new RegExp(`^balanced on 4 nodes: ${summary}NODE `, 'm'))
  assert.match(text, /^node4 .* 3 +\d +[1-9][\d.]* (Ki)?B /m)
  assert.match(await watch(address), new RegExp(`^${summary}balanced: nothing to move\n$`))

  const json = lastJson(await watch(address, '--nodes', '4', '-o', 'json'))
  const { started, finished, ...moves } = json.recent_moves
  assert.deepEqual([json.replicas_moved, moves], [0, { replicas: 3, routes: expected }])
  assert.ok(joinedMs - 1_000 < Date.parse(started) && started < finished, `${started} to ${finished}`)
  assert.deepEqual(lastJson(await watch(address, '-o', 'json')).recent_moves, json.recent_moves)
})

it('rebalance --watch names each kind of change, for an hour of cluster time', async t => {
  const messages = [
    ...Array.from({ length: 9 }, (_, shard) => `shard ${shard} was copied to n10, n2 in 3s`),
    'shard 1 was rebuilt on n1 in 1m05s',
    'shard 2 was removed from n3 in 20ms',
    'the leadership of shard 3 moves from n1 to n2',
  ]
  const events = messages.map(message => ({ kind: 'move', message, timeMs: 100_000n }))
  let timeMs = 220_000n
  const node = await fakeNode({
    status: () => statusOf({ n1: 'a:1' }, { timeMs }),
    events: () => ListEventsResponse.fromPartial({ events }),
  })
  t.after(() => node.close())
  assert.deepEqual((await watch(node.address)).split('\n'), [
    '18 replicas copied, 1 replica rebuilt, 1 replica removed in 1m05s, finished 2m00s ago',
    '',
    'FROM  TO   REPLICAS  SHARDS',
    '-     n2   9         0, 1, 2, 3, 4, 5, 6, 7, …',
    '-     n10  9         0, 1, 2, 3, 4, 5, 6, 7, …',
    'n1    n1   1         1',
    'n3    -    1         2',
    '',
    'balanced: nothing to move',
    '',
  ])
  timeMs += 3_600_000n
  assert.match(await watch(node.address, '--nodes', '1'), /^balanced on 1 node: nothing left to move\n\nNODE/)
})

it('rebalance --watch says above the table of moves that the leaders stay together', async t => {
  const events = [{ kind: 'move', message: 'shard 0 was copied to n2 in 3s', timeMs: 100_000n }]
  const rebalance = RebalanceStatus.create({ state: 'idle', gatheredOn: 'n1' })
  const node = await fakeNode({
    status: () => statusOf({ n1: 'a:1' }, { timeMs: 220_000n, rebalance }),
    events: () => ListEventsResponse.fromPartial({ events }),
  })
  t.after(() => node.close())
  assert.match(
    await watch(node.address, '--nodes', '1'),
    /ago; the leaders stay together on n1.*\n\nFROM.*\n- +n2 +1 +0\n\n/,
  )
})

it('rebalance --watch waits for the size of a new node', async t => {
  const sizes = [undefined, undefined, 2_048n]
  const node = await fakeNode({
    status: () => {
      const status = statusOf({ n1: 'a:1' })
      return { ...status, nodes: [{ ...status.nodes[0]!, dataBytes: sizes.shift(), freeBytes: 1n }] }
    },
  })
  t.after(() => node.close())
  assert.match(await watch(node.address, '--nodes', '1'), /^n1 .* 2\.0 KiB +1 B /m)
})
