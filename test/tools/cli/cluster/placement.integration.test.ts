import assert from 'node:assert/strict'
import { after, before, describe, it } from 'node:test'
import { type Client, connect } from '../../../../src/client/entry.ts'
import { type Cluster, startCluster } from '../../../../src/testing.ts'
import { leaveSubcommand } from '../../../../src/tools/cli/cluster/leave.ts'
import { moveSubcommand, unpinSubcommand } from '../../../../src/tools/cli/cluster/move.ts'
import { rebalanceSubcommand } from '../../../../src/tools/cli/cluster/rebalance.ts'
import { replicationFactorSubcommand } from '../../../../src/tools/cli/cluster/replication-factor.ts'
import { shardCountSubcommand } from '../../../../src/tools/cli/cluster/shard-count.ts'
import { statusSubcommand } from '../../../../src/tools/cli/cluster/status.ts'
import { runCli } from '../../../../src/tools/cli/core/cli.ts'
import { fakeShell } from '../fake-cluster.ts'

const subcommands = [
  leaveSubcommand,
  moveSubcommand,
  unpinSubcommand,
  rebalanceSubcommand,
  replicationFactorSubcommand,
  shardCountSubcommand,
  statusSubcommand,
]
const keys = Array.from({ length: 100 }, (_, i) => `key${i}`)
const value = 'v'.repeat(1_000)

describe('changes to the placement of a running cluster', () => {
  let cluster: Cluster
  let client: Client
  before(async () => {
    cluster = await startCluster({ nodes: 3, shardCount: 4, settings: { replication_factor: '1' } })
    client = await connect(cluster.addresses)
    await Promise.all(keys.map(key => client.set(key, value)))
    assert.equal((await run('rebalance --watch')).exit, 0)
  })
  after(async () => {
    await client.close()
    await cluster.stop()
  })

  async function run(line: string) {
    const shell = fakeShell({ ROUNDHOUSE_NODE: cluster.addresses[0]! })
    const exit = await runCli(line.split(' '), shell, subcommands)
    return { exit, text: shell.stdout.text() + shell.stderr.text() }
  }

  async function http(method: string, path: string) {
    const response = await fetch(`http://${cluster.addresses[0]}${path}`, { method })
    return { status: response.status, body: JSON.parse(await response.text()) }
  }

  const votersOf = async (shard: number): Promise<string[]> =>
    (await http('GET', '/shards')).body[shard].voters

  it('are planned alike through the CLI, HTTP and the client', async () => {
    const plan = await client.placement.plan({ replicationFactor: 3 })
    assert.equal(plan.moves.length, 8)
    assert.ok(plan.bytes >= 2 * keys.length * value.length, `${plan.bytes} bytes`)
    const { text } = await run('rebalance plan --replication-factor 3 --shards')
    assert.match(
      text,
      /^8 replicas to copy, .*\nabout 3s without clients.*\n\nNODE .* LOAD +AFTER\n.*\d% +[\d.]+%\n.*SHARD +FROM/s,
    )
    const routes = (json: { moves: { shard_id: number; to: string }[] }) =>
      json.moves.map(move => `${move.shard_id} ${move.to}`)
    const cli = JSON.parse(
      (await run('rebalance plan --add node4:a --add node5 --remove node1 -o json')).text,
    )
    const { body } = await http('GET', '/rebalance/plan?add=node4:a,node5&remove=node1')
    assert.deepEqual(routes(body), routes(cli))
    assert.deepEqual([cli.nodes.length, cli.nodes[0].replicas_after], [5, 0])
    assert.match((await run('rebalance plan --remove node9')).text, /node9 is not a member/)
    assert.equal((await run('rebalance pause --add node4')).exit, 2)
  })

  it('preview a doubling alike through the CLI, HTTP and the client', async () => {
    const { nodes, shardCountBefore, shardCountAfter } = await client.placement.plan({ shardCount: 16 })
    const sum = (amounts: number[]) => amounts.reduce((a, b) => a + b)
    assert.deepEqual([shardCountBefore, shardCountAfter], [4, 16])
    assert.equal(sum(nodes.map(node => node.replicasAfter)), 16)
    assert.ok(sum(nodes.map(node => node.doublingBytes!)) >= keys.length * value.length)
    assert.equal((await http('GET', '/rebalance/plan?shard_count=8')).body.shard_count_after, 8)
    assert.match(
      (await run('rebalance plan --shard-count 8')).text,
      /^the shards would double from 4 to 8, .* KiB of extra disk/,
    )
    assert.match((await run('rebalance plan --shard-count 2')).text, /shards never merge/)
  })

  it('reject a shard count that is lower, or no power of two', async () => {
    for (const bad of ['12', '0', '8192', 'many', '8 --cancel'])
      assert.equal((await run(`shard-count ${bad}`)).exit, 2, bad)
    for (const bad of ['', 'count=12', 'count=8&auto=true', 'auto=false'])
      assert.equal((await http('POST', `/shard-count?${bad}`)).status, 400, bad)
    await assert.rejects(client.placement.setShardCount(12), TypeError)
    await assert.rejects(client.placement.setShardCount(2), { code: 'PLACEMENT_REJECTED' })
    assert.deepEqual(await run('shard-count --cancel'), { exit: 1, text: 'no doubling is in progress\n' })
    assert.equal((await run('shard-count')).text, '4 shards; the count changes only on request\n')
    assert.match(
      (await run('status')).text,
      /4 shards for 3 nodes, fewer than 2 per node\n.* shard-count 8\n/,
    )
  })

  it('queue a doubling while rebalancing is paused, and cancel it', async () => {
    await run('rebalance pause')
    assert.match((await run('shard-count 16')).text, /^rebalancing is paused/)
    assert.match((await run('status')).text, /rebalance +paused: doubling 4 shards to 8 on the way to 16, /)
    assert.equal((await http('POST', '/shard-count?auto=true')).status, 200)
    assert.equal((await client.placement.describe()).isShardCountAuto, true)
    assert.deepEqual(JSON.parse((await run('shard-count --cancel -o json')).text), {
      shard_count: 4,
      auto: false,
      doubling: null,
      previous: 4,
      complete: true,
    })
    await run('rebalance resume')
    const { events } = await client.admin.listEvents({ kinds: ['doubling'] })
    assert.deepEqual(
      events.map(({ message }) => message),
      ['the doubling of 4 shards was canceled'],
    )
  })

  it('move a replica, and list and remove its pin', async () => {
    const [from] = await votersOf(2)
    const to = from === 'node1' ? 'node2' : 'node1'
    assert.match(
      (await run(`move 2 ${to} --from ${from}`)).text,
      new RegExp(`${to} has a replica of shard 2`),
    )
    assert.deepEqual(await votersOf(2), [to])
    assert.match((await run('status')).text, new RegExp(`pinned +shard 2: ${to}\n`))
    assert.deepEqual((await http('GET', '/pins')).body, [
      { shard_id: 2, node_id: to, role: 'replica', state: 'placed' },
    ])
    await assert.rejects(client.placement.moveReplica(2, 'node3'), { code: 'PLACEMENT_REJECTED' })
    await assert.rejects(client.placement.moveReplica(2 ** 32 + 2, to), TypeError)
    for (const path of ['/pins/2', '/pins/x?to=node1', '/pins/4?to=node1', '/pins/2?to=node1&role=x'])
      assert.equal((await http('POST', path)).status, 400, path)
    assert.equal((await run('unpin')).exit, 2)
    assert.match((await run('unpin 2')).text, /shard 2 is not pinned any longer/)
    assert.deepEqual(await client.placement.describe(), {
      replicationFactor: 1,
      shardCount: 4,
      isShardCountAuto: false,
      doubling: null,
      pins: [],
    })
  })

  it('raise the replication factor, after which a node restarts with the old one', async () => {
    assert.match((await run('replication-factor 5')).text, /the cluster has 3 members/)
    const { exit, text } = await run('replication-factor 3')
    assert.equal(exit, 0)
    assert.match(text, /each shard has 3 replicas, and tolerates 1 node failure\n/)
    for (const shard of [0, 1, 2, 3]) assert.equal((await votersOf(shard)).length, 3)
    await cluster.nodes[2]!.stop()
    assert.deepEqual(
      await client.mget(...keys),
      keys.map(() => value),
    )
    await cluster.nodes[2]!.start()
    await cluster.settled()
  })

  it('move a leader', async () => {
    const to = (await http('GET', '/shards')).body[0].leader === 'node2' ? 'node1' : 'node2'
    assert.match((await run(`move 0 ${to} --leader`)).text, new RegExp(`${to} leads shard 0`))
    await client.placement.moveLeader(1, 'node3')
    assert.equal((await http('POST', '/pins/2?to=node3&role=leader')).body.length, 3)
    assert.equal((await http('DELETE', '/pins/1')).body.length, 2)
    await client.placement.unpin('all')
    assert.deepEqual((await client.placement.describe()).pins, [])
  })

  it('name the rule that a leave would break, and cancel one through the CLI, HTTP and the client', async () => {
    assert.match((await run('rebalance plan --remove node3')).text, /^breaks the rule replication_factor/)
    assert.match((await run('leave node3 --force')).text, /\(rule replication_factor\)/)
    const isLeaving = async () =>
      (await client.admin.status({ current: true })).nodes.some(node => node.leaving)
    await run('rebalance pause')
    await client.placement.leave('node3', { allowUnderReplicated: true })
    assert.equal(await isLeaving(), true)
    assert.equal((await http('DELETE', '/leaves/node3')).status, 200)
    assert.equal(await isLeaving(), false)
    const watching = run('leave node3 --allow-under-replicated')
    for (let polls = 0; !(await isLeaving()); polls++) assert.ok(polls < 10_000)
    assert.deepEqual(await run('leave node3 --cancel'), { exit: 0, text: 'node3 stays in the cluster\n' })
    assert.match((await watching).text, /the removal of node3 was canceled/)
    await client.placement.cancelLeave('node3')
    await run('rebalance resume')
    await cluster.settled()
  })

  it('lower the replication factor only with consent', async () => {
    const { exit, text } = await run('replication-factor 1')
    assert.equal(exit, 2)
    assert.match(text, /after: .*tolerates no node failure\n.*use --yes/)
    await assert.rejects(client.placement.setReplicationFactor(1), { code: 'PLACEMENT_REJECTED' })
    assert.equal((await http('POST', '/replication-factor?factor=1')).body.error.code, 'PLACEMENT_REJECTED')
    assert.equal((await http('POST', '/replication-factor?factor=2&allow_lowering=true')).status, 200)
    assert.deepEqual(JSON.parse((await run('replication-factor 1 --yes -o json')).text), {
      replication_factor: 1,
      previous: 2,
      complete: true,
    })
    assert.deepEqual(
      await client.mget(...keys),
      keys.map(() => value),
    )
  })
})
