/** The event log through the protocols of a real node with access rules. */
import assert from 'node:assert/strict'
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { after, before, describe, it } from 'node:test'
import { Redis } from 'ioredis'
import { Kafka, logLevel } from 'kafkajs'
import type { EventPageJson } from '../../../../src/base/api/json/cluster-events.ts'
import { type Client, connect } from '../../../../src/client/entry.ts'
import { type Cluster, startCluster } from '../../../../src/testing.ts'
import { backupSubcommand } from '../../../../src/tools/cli/backup/backup.ts'
import { eventsSubcommand } from '../../../../src/tools/cli/cluster/events.ts'
import { runCli } from '../../../../src/tools/cli/core/cli.ts'
import { lineFor } from '../../../../src/tools/cli/server/user-add.ts'
import { fakeShell } from '../../../tools/cli/fake-cluster.ts'
import { until } from '../../../wire/grpc/harness.ts'

const password = 'correct horse'
const rules = `
p, ops, cluster, admin
p, anonymous, cluster, read
p, ops, stream:*, admin
p, ops, stream:*, consume
p, ops, key:*, read
p, ops, key:*, write
p, ops, key@*:*, read
p, ops, key@*:*, write
p, ops, geo:*, read
p, viewer, cluster, read
p, viewer, stream:public, consume
p, app, key:*, read
`

describe('the event log of a node', () => {
  const directory = mkdtempSync(join(tmpdir(), 'roundhouse-events-'))
  const file = (name: string) => join(directory, name)
  let cluster: Cluster
  let ops: Client

  before(async () => {
    const hash = lineFor('', password)
    writeFileSync(file('users'), ['ops', 'viewer', 'app'].map(name => `${name}${hash}`).join('\n'))
    writeFileSync(file('secret'), 'a secret that only nodes know')
    writeFileSync(file('policy.csv'), rules)
    const settings = {
      users_file: file('users'),
      acl_policy_file: file('policy.csv'),
      peer_secret_file: file('secret'),
    }
    cluster = await startCluster({ settings, nodes: 1, shardCount: 2 })
    ops = await connect({ addresses: cluster.addresses, user: 'ops', password, timeout: '20s' })
  })
  after(async () => {
    await ops.close()
    await cluster.stop()
    rmSync(directory, { recursive: true, force: true })
  })

  const http = (user: string, path: string, method = 'GET') =>
    fetch(`http://${cluster.addresses[0]}${path}`, {
      method,
      headers: { authorization: `Basic ${btoa(`${user}:${password}`)}` },
    })
  const messagesFor = async (user: string, query: string) =>
    ((await (await http(user, `/events?${query}`)).json()) as EventPageJson).events.map(
      ({ message }) => message,
    )
  const start = (...words: string[]) => {
    const env = {
      ROUNDHOUSE_NODE: cluster.addresses[0]!,
      ROUNDHOUSE_USER: 'ops',
      ROUNDHOUSE_PASSWORD: password,
    }
    const shell = fakeShell(env)
    const backup = backupSubcommand(() => Promise.reject(new Error('not needed')))
    return { shell, exit: runCli(words, shell, [eventsSubcommand, backup]) }
  }
  const cli = async (...words: string[]) => {
    const { shell, exit } = start(...words)
    return { exit: await exit, out: shell.stdout.text(), err: shell.stderr.text() }
  }

  it('names who made each change, in any protocol, and leaves out calls that changed nothing', async () => {
    const since = Date.now()
    for (const action of ['pause', 'pause', 'resume']) await http('ops', `/rebalance/${action}`, 'POST')
    assert.equal((await http('viewer', '/rebalance/pause', 'POST')).status, 403)
    await ops.placement.moveLeader(1, 'node1')
    await ops.placement.unpin(1)
    for (const name of ['public', 'secret', 'secret']) await ops.streams.create(name, { ifMissing: true })
    await assert.rejects(ops.streams.delete('missing'))
    assert.equal((await http('ops', '/streams/secret', 'DELETE')).ok, true)
    const [host, port] = cluster.addresses[0]!.split(':')
    const redis = new Redis({ host: host!, port: Number(port), username: 'ops', password })
    await redis.flushdb()
    redis.disconnect()
    const { events } = await ops.events({ since, kind: 'admin,stream,flush' })
    assert.deepEqual(
      events.map(({ message }) => message),
      [
        'rebalancing was paused',
        'rebalancing was resumed',
        'the leader of shard 1 was pinned to node1',
        'shard 1 was unpinned',
        'the stream public was created with 1 partition',
        'the stream secret was created with 1 partition',
        'the stream secret was deleted',
        'database 0 was flushed',
      ],
    )
    for (const { actor, cause } of events) assert.deepEqual([actor, cause], ['ops', 'requested by ops'])
    const times = events.flatMap(({ restoreAtMs }) =>
      restoreAtMs === null ? [] : new Date(restoreAtMs).toISOString(),
    )
    assert.equal(times.length, 2)
    assert.ok((await cli('events', '--kind', 'flush')).out.includes(`by ops; just before: --at ${times[1]}`))
    const page = (await (await http('ops', '/events?kind=stream,flush&limit=2')).json()) as EventPageJson
    assert.deepEqual(
      page.events.map(({ restore_at }) => restore_at),
      times,
    )
  })

  it('needs the right to read the cluster, and hides the streams that the caller cannot list', async () => {
    assert.equal((await http('app', '/events')).status, 403)
    assert.equal((await http('nobody', '/events')).status, 401)
    assert.deepEqual(await messagesFor('viewer', 'kind=stream&limit=1'), [
      'the stream public was created with 1 partition',
    ])
    const app = await connect({ addresses: cluster.addresses, user: 'app', password })
    await assert.rejects(app.events(), { code: 'DENIED' })
    await app.close()
  })

  it('has the time before the deletions of Kafka clients, MULTI and scripts', async () => {
    const { id } = await ops.streams.create('topic')
    const { cursor, events: earlier } = await ops.events({ limit: 10_000 })
    const [host, port] = cluster.addresses[0]!.split(':')
    const redis = new Redis({ host: host!, port: Number(port), username: 'ops', password })
    const sasl = { mechanism: 'plain', username: 'ops', password } as const
    const admin = new Kafka({ brokers: [...cluster.addresses], sasl, logLevel: logLevel.NOTHING }).admin()
    try {
      await ops.execute('GROUP.RESET', 'billing', `${id}`, '0', '0')
      await admin.connect()
      await admin.deleteGroups(['billing'])
      await admin.fetchTopicOffsets('topic')
      await admin.deleteTopicRecords({ topic: 'topic', partitions: [{ partition: 0, offset: '-1' }] })
      await admin.deleteTopics({ topics: ['topic'] })
      await redis.flushall()
      await redis.multi().flushdb().del('k').exec()
      await redis.select(1)
      await redis.eval('redis.call("flushdb")', 0)
    } finally {
      redis.disconnect()
      await admin.disconnect()
    }
    const since = earlier.at(-1)!.timeMs
    const { events } = await ops.events({ after: cursor, since, kind: 'stream,flush' })
    assert.deepEqual(
      events
        .filter(({ actor, restoreAtMs }) => actor === 'ops' && restoreAtMs !== null)
        .map(({ message }) => message),
      [
        'the offsets of the consumer group billing were reset',
        'the consumer group billing was deleted',
        'the stream topic was truncated before offset 0 of partition 0',
        'the stream topic was deleted',
        'all databases were flushed',
        'database 0 was flushed in a transaction',
        'database 1 was flushed by a script',
      ],
    )
  })

  it('rejects invalid filters', async () => {
    for (const query of [
      'kind=nod',
      'since=yesterday',
      'until=2026-01-01',
      'limit=10001',
      'shard=-1',
      'after=x',
    ])
      assert.equal((await http('ops', `/events?${query}`)).status, 400, query)
    for (const words of ['--kind nod', '--since 5', '--shard x', '--limit 0'])
      assert.equal((await cli('events', ...words.split(' '))).exit, 2, words)
    await assert.rejects(ops.events({ limit: 10_001 }), { code: 'INVALID_ARGUMENT' })
    await assert.rejects(ops.events({ since: Number.NaN }), /since: expected a Date/)
  })

  it('records manual backups, and prints their names as text', async () => {
    const target = file('a\u001b[2J\nb\u202e')
    assert.equal((await cli('backup', target)).exit, 0)
    assert.notEqual((await cli('backup', file('users'))).exit, 0)
    const { out } = await cli('events', '--kind', 'backup')
    const [done, failed, ...rest] = out.split('\n')
    assert.match(done!, /Z {2}backup +0 keys .*a\\u001b\[2J\\u000ab\\u202e; cause: requested by ops$/)
    assert.match(failed!, /Z {2}backup_failed +a backup to .*users failed; cause: \S/)
    assert.deepEqual(rest, [''])
    const { events } = JSON.parse(
      (await cli('events', '--kind', 'backup', '-o', 'json')).out,
    ) as EventPageJson
    assert.ok(events[0]!.message.endsWith(target))
  })

  it('is followed across a restart, with each event once', async () => {
    const { shell, exit } = start(
      'events',
      '--follow',
      '--kind',
      'node_up,node_down',
      '--timeout',
      '300ms',
      '-o',
      'json',
    )
    const causes = () =>
      shell.stdout
        .text()
        .split('\n')
        .filter(Boolean)
        .map(line => JSON.parse(line).cause)
    await until('it prints the first start', () => causes().length === 1, 20_000)
    await cluster.nodes[0]!.stop()
    await until('it waits', () => shell.stderr.text().includes('no node responds'), 20_000)
    await cluster.nodes[0]!.start()
    await cluster.settled()
    await until('it prints the restart', () => causes().length >= 3, 20_000)
    shell.controller.abort()
    assert.equal(await exit, 0)
    assert.deepEqual(causes(), [
      'this is its first start',
      'it was shut down',
      'it was restarted after a shutdown',
    ])
  })
})
