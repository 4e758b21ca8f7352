import assert from 'node:assert/strict'
import { after, before, describe, it } from 'node:test'
import { type Cluster, startCluster } from '../../../src/testing.ts'
import { redisCases, runCase, wordsOf } from '../../core/commands/redis/cases.ts'
import { RedisConnection } from '../../core/commands/redis/real-redis.ts'
import { freePort } from '../../support/cluster-node.ts'

/** Commands that are not implemented. They get Redis's reply to an unknown command. */
const missing = /^(FUNCTION|FCALL(_RO)?|RESTORE|DUMP)$/

const nameOf = (line: string) => wordsOf(line)[0]!.toUpperCase()

describe('the resp-compatibility cases over a connection', () => {
  let cluster: Cluster
  const ports = { standalone: 0, cluster: 0 }
  before(async () => {
    ports.cluster = await freePort()
    cluster = await startCluster({ nodes: 1, settings: { redis_cluster_port: `${ports.cluster}` } })
    ports.standalone = Number(cluster.addresses[0]!.split(':')[1])
  })
  after(() => cluster.stop())

  for (const mode of ['standalone', 'cluster'] as const) {
    const cases = redisCases(mode)
    if (cases === null) {
      it('are not installed', { skip: 'set ROUNDHOUSE_REFERENCE to their folder' }, () => {})
      return
    }
    // Cases that apply to both modes have no cross-slot keys, so one run is enough.
    const own = cases.filter(({ tags }) => mode === 'standalone' || tags === mode)
    for (const each of own.filter(({ command }) => !command.some(line => missing.test(nameOf(line))))) {
      it(`${each.name}, ${mode}`, async () => {
        const connection = await RedisConnection.open(ports[mode])
        try {
          assert.equal(await connection.call(['FLUSHALL']), 'OK')
          await runCase(connection, each)
        } finally {
          connection.close()
        }
      })
    }
  }
})
