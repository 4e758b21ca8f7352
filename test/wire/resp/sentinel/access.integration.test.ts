import assert from 'node:assert/strict'
import { readFileSync, writeFileSync } from 'node:fs'
import { after, before, describe, it } from 'node:test'
import { Redis, type RedisOptions } from 'ioredis'
import { createSentinel } from 'redis'
import { type Cluster, startCluster } from '../../../../src/testing.ts'
import { lineFor } from '../../../../src/tools/cli/server/user-add.ts'
import { CertificateDirectory } from '../../../base/net/tls/certificates.ts'
import { freePort } from '../../../support/cluster-node.ts'
import { portOfAddress } from '../../../support/redis-failover.ts'

const host = '127.0.0.1'
const login = { username: 'ada', password: 'secret' }
/** `ada` has the rule that docs/guides/redis.md gives for Sentinel's events. */
const policy =
  'p, ada, key:*, write\np, ada, channel:*, read\np, bob, key:*, write\np, admin, cluster, read\n'

describe('Sentinel with TLS, passwords and rules', () => {
  const ports = { main: 0, Sentinel: 0 }
  let cluster: Cluster
  let tls: { ca: Buffer; cert: Buffer; key: Buffer }
  before(async () => {
    const directory = new CertificateDirectory('node1', 'admin', 'client:nobody')
    const written = (name: string, text: string) => {
      writeFileSync(directory.file(name), text)
      return directory.file(name)
    }
    const hash = lineFor('', login.password)
    ports.Sentinel = await freePort()
    const { ca, cert, key } = directory.of('nobody')
    tls = { ca: readFileSync(ca!), cert: readFileSync(cert), key: readFileSync(key) }
    cluster = await startCluster({
      nodes: 1,
      shardCount: 1,
      tls: { ca: ca!, node: directory.of('node1'), admin: directory.of('admin') },
      settings: {
        users_file: written('users', `ada${hash}\nbob${hash}`),
        acl_policy_file: written('policy.csv', policy),
        redis_sentinel_port: `${ports.Sentinel}`,
      },
    })
    ports.main = portOfAddress(cluster.addresses[0]!)
  })
  after(() => cluster.stop())

  async function using<Result>(
    options: Omit<RedisOptions, 'replyMapping'>,
    run: (redis: Redis) => Promise<Result>,
  ): Promise<Result> {
    const redis = new Redis({ protocol: 2, enableReadyCheck: false, retryStrategy: null, ...options }).on(
      'error',
      () => {},
    )
    try {
      return await run(redis)
    } finally {
      redis.disconnect()
    }
  }

  for (const name of ['main', 'Sentinel'] as const) {
    it(`leads clients to the master from the ${name} port`, async t => {
      const sentinels = [{ host, port: ports[name] }]
      const secured = { sentinelTLS: tls, sentinelUsername: login.username, sentinelPassword: login.password }
      const options = { sentinels, name: 'db1', ...login, tls, enableTLSForSentinelMode: true, ...secured }
      assert.equal(await using(options, redis => redis.set('k', 'v')), 'OK')

      const client = { ...login, socket: { tls: true, ...tls } } as const
      const nodeRedis = createSentinel({
        name: 'db1',
        sentinelRootNodes: sentinels,
        nodeClientOptions: client,
        sentinelClientOptions: client,
      })
      t.after(() => nodeRedis.destroy())
      await nodeRedis.connect()
      assert.equal(await nodeRedis.set('k', 'v'), 'OK')
    })

    it(`rejects an unknown caller, and a subscriber without the right, on the ${name} port`, async () => {
      const at = { host, port: ports[name] }
      await assert.rejects(
        using({ ...at, tls: { ca: tls.ca } }, redis => redis.call('SENTINEL', 'masters')),
        /NOAUTH/,
      )
      await assert.rejects(
        using({ ...at, tls, ...login, username: 'bob' }, redis => redis.subscribe('+switch-master')),
        /NOPERM/,
      )
    })
  }
})
