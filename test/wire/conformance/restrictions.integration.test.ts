/** No protocol gets around `--forbid` or a `forbid` line. The node is real, because scripts are checked in their shard. */
import assert from 'node:assert/strict'
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { after, before, describe, it } from 'node:test'
import { Redis } from 'ioredis'
import { type Client, connect } from '../../../src/client/entry.ts'
import { type Cluster, startCluster } from '../../../src/testing.ts'
import { importSubcommand } from '../../../src/tools/cli/backup/import.ts'
import { runCli } from '../../../src/tools/cli/core/cli.ts'
import { actions, restrictions } from '../../../src/wire/auth/rules/rights.ts'
import { errorCodes } from '../../../src/wire/kafka/errors.ts'
import { deleteRecordsSchema } from '../../../src/wire/kafka/records/delete-records.ts'
import { deleteTopicsSchema } from '../../../src/wire/kafka/topics/delete-topics.ts'
import { fakeShell } from '../../tools/cli/fake-cluster.ts'
import { RawKafkaClient } from '../kafka/raw-client.ts'
import { openSocket } from './endpoints.ts'

const directory = mkdtempSync(join(tmpdir(), 'roundhouse-restrictions-'))
after(() => rmSync(directory, { recursive: true }))

function write(name: string, lines: readonly string[]): string {
  writeFileSync(join(directory, name), lines.join('\n'))
  return join(directory, name)
}

const setups = {
  'the setting, without users': { forbid: restrictions.join() },
  'the policy': {
    acl_policy_file: write('policy', [
      ...actions.map(action => `p, anonymous, *, ${action}`),
      ...restrictions.map(restriction => `forbid, anonymous, ${restriction}`),
    ]),
    peer_secret_file: write('secret', ['a secret that only nodes know']),
  },
}

for (const [name, settings] of Object.entries(setups))
  describe(`operations that are forbidden by ${name}`, () => {
    let cluster: Cluster
    let client: Client
    let redis: Redis
    const port = () => Number(cluster.addresses[0]!.split(':')[1])
    const http = async (method: string, path: string, body?: object) =>
      (
        await fetch(`http://${cluster.addresses[0]}${path}`, {
          method,
          body: body ? JSON.stringify(body) : null,
        })
      ).status
    const isDenied = { code: 'DENIED' }

    before(async () => {
      cluster = await startCluster({ nodes: 1, shardCount: 2, settings })
      client = await connect(cluster.addresses)
      redis = new Redis(port(), '127.0.0.1')
      await client.set('kept', '1')
      await client.streams.create('orders')
      await client.produce('orders', 'bread')
    })
    after(async () => {
      redis.disconnect()
      await client.close()
      await cluster.stop()
    })

    it('include every flush', async () => {
      for (const command of ['FLUSHALL', 'flushdb']) {
        await assert.rejects(client.run(command), isDenied)
        await assert.rejects(redis.call(command), /NOPERM .* may not flush a database: .*forbid/)
        assert.equal(await http('POST', '/command', { command }), 403)
        await assert.rejects(redis.multi().call(command).del('kept').exec(), /EXECABORT/)
        const script = `return redis.call('${command}')`
        // Without keys, in one shard, and across shards.
        for (const keys of [[], ['kept'], ['kept', 'a', 'b', 'c', 'd']])
          await assert.rejects(redis.eval(script, keys.length, ...keys), /ACL failure/)
        assert.match(String((await redis.multi().eval(script, 1, 'kept').exec())![0]![0]), /ACL failure/)
        await assert.rejects(client.atomic([['EVAL', script, '1', 'kept']]), /ACL failure/)
      }
      assert.equal(await client.get('kept'), '1')
    })

    it('include every deletion and truncation of a stream', async () => {
      await assert.rejects(client.streams.delete('orders'), isDenied)
      await assert.rejects(client.streams.truncate('orders', { partition: 0, before: 1 }), isDenied)
      await assert.rejects(client.run('STREAM.DROP', '1000'), isDenied)
      await assert.rejects(client.run('STREAM.TRIM', 'key', '1', '0', '1'), isDenied)
      await assert.rejects(client.atomic([['STREAM.TRIM', 'key', '1', '0', '1']]), isDenied)
      assert.equal(await http('DELETE', '/streams/orders'), 403)
      const socket = await openSocket({}, port())
      const kafka = new RawKafkaClient(socket)
      const { responses } = await kafka.call(deleteTopicsSchema, { topicNames: ['orders'] }, 5)
      const partitions = [{ partition: 0, offset: 1 }]
      const { topics } = await kafka.call(deleteRecordsSchema, { topics: [{ name: 'orders', partitions }] })
      socket.destroy()
      for (const { errorCode } of [responses[0]!, topics[0]!.partitions[0]!])
        assert.equal(errorCode, errorCodes.TOPIC_AUTHORIZATION_FAILED)
      const file = write('lines', ['{"stream": "orders", "partitions": 1}'])
      const shell = fakeShell({ ROUNDHOUSE_NODE: cluster.addresses[0]! })
      assert.equal(await runCli(['import', '--overwrite', file], shell, [importSubcommand]), 1)
      const { admin } = client
      await assert.rejects(
        admin.restore({ note: '{}', restoreId: 'r', replacedStreams: ['orders'] }),
        isDenied,
      )
      const streams = [{ name: 'orders', partitions: 1, slots: [], kafkaConfigs: {}, replace: true }]
      await assert.rejects(admin.stageStreams({ restoreId: 'r', streams }), isDenied)
      await assert.rejects(admin.publishStreams({ restoreId: 'r', streams }), isDenied)
      const values = []
      for await (const { value } of client.consume('orders', { from: 'earliest', follow: false }))
        values.push(value)
      assert.deepEqual(values, ['bread'])
    })

    it('let a restore replace a stream that has never had a record', async () => {
      const { id } = await client.streams.create('unwritten')
      const { admin } = client
      await admin.restore({ note: '{}', restoreId: 'r', replacedStreams: ['unwritten'] })
      const streams = [{ name: 'unwritten', partitions: 1, slots: [], kafkaConfigs: {}, replace: true }]
      await admin.stageStreams({ restoreId: 'r', leastId: 1n, streams })
      await admin.publishStreams({ restoreId: 'r', streams })
      await admin.restore({ note: '' })
      assert.ok((await client.streams.describe('unwritten')).id > id)
    })

    it('leave scripts their other commands', async () => {
      const script = `redis.call('SET', KEYS[1], 'v'); redis.call('PUBLISH', 'news', 'v'); return redis.call('DEL', KEYS[1], KEYS[2])`
      for (const other of ['{a}2', 'b', 'c']) assert.equal(await redis.eval(script, 2, 'a', other), 1)
    })
  })
