/** `import kafka://` from two brokers of Apache Kafka. kcat reads both sides, and shares no code with the import. */
import assert from 'node:assert/strict'
import { after, before, describe, it, type TestContext } from 'node:test'
import kafkajs from 'kafkajs'
import { connect } from '../../../../src/client/entry.ts'
import { startCluster } from '../../../../src/testing.ts'
import { CertificateDirectory } from '../../../base/net/tls/certificates.ts'
import { eventually } from '../../../support/cluster-harness.ts'
import { programPath } from '../../../support/cluster-program.ts'
import { javaArguments, noJava } from '../../../wire/kafka/java.ts'
import { run } from '../../../wire/kafka/programs.ts'
import { deadlineMs, start } from '../cluster/pair.ts'
import { Importer } from '../follow/importer.ts'
import { Broker, noBroker, user } from './broker.ts'

const java = async (...args: string[]) =>
  (await run('java', javaArguments('Moving.java', args))).trimEnd().split('\n')

/** Returns each committed record with its partition, offset, timestamp, type of timestamp and headers. */
async function recordsOf(address: string, topic: string): Promise<string[]> {
  const lines = await run('kcat', ['-b', address, '-C', '-t', topic, '-e', '-q', '-J'])
  return lines
    .replaceAll(/"broker":-?\d+,/g, '')
    .split('\n')
    .filter(Boolean)
    .sort()
}

describe('an import from Apache Kafka', { skip: noBroker || noJava }, () => {
  const files = new CertificateDirectory('node1')
  let brokers: Broker[] = []
  let from: string

  before(async () => {
    brokers = await Broker.startAll(2, files.of('node1'))
    from = brokers[0]!.address
    await java('fill', from, user.name, encodeURIComponent(user.password))
  })
  after(() => Promise.all(brokers.map(each => each.remove())))

  async function destination(t: TestContext) {
    const cluster = await startCluster({ nodes: 1, shardCount: 4 })
    const to = cluster.addresses[0]!
    const client = await connect(to)
    t.after(() => client.close().then(() => cluster.stop()))
    const exits = async (status: number, args: readonly string[], env = {}) => {
      const { exit, out, err } = await start(t, { ROUNDHOUSE_NODE: to, ...env }, 'import', ...args).ended
      assert.equal(exit, status, out + err)
      return out + err
    }
    return { to, client, exits }
  }

  it('keeps every record and gap, and a Java group that has read half of a topic reads the other half', async t => {
    const { to, client, exits } = await destination(t)
    const firstHalf = await java('read', from, '500')
    // Each record rolls the segment, which the cleaner then compacts.
    await eventually('compaction', deadlineMs, async () => {
      await run('kcat', ['-b', from, '-P', '-t', 'table', '-k', 'roll'], 'again\n')
      return (await recordsOf(from, 'table')).filter(each => each.includes('"key 5"')).length === 1
    })
    assert.match(
      await exits(0, [`kafka://${from}`]),
      /^will not copy the config min.insync.replicas=2 of strict/m,
    )
    for (const topic of ['orders', 'codecs', 'stamped', 'trimmed'])
      assert.deepEqual(await recordsOf(to, topic), await recordsOf(from, topic), topic)
    const table = async (address: string) =>
      (await recordsOf(address, 'table')).filter(each => !each.includes('"roll"'))
    assert.deepEqual(await table(to), await table(from))
    assert.match(await exits(0, [`kafka://${from}`, '--compare']), /no differences/)

    const { retentionMs, parts } = await client.streams.describe('trimmed')
    assert.deepEqual(
      [retentionMs, ...parts.map(({ start, end }) => [start, end])],
      [7 * 86_400_000, [7, 25], [25, 25]],
    )
    const orders = Array.from({ length: 1_000 }, (_, i) => `order ${i}`)
    assert.deepEqual([...firstHalf, ...(await java('read', to, '0'))].sort(), orders.sort())
    assert.equal(firstHalf.length, 500)
  })

  it('logs in with each mechanism over TLS, and names a topic that it may not read before it starts', async t => {
    const { exits } = await destination(t)
    const url = [`kafkas://${brokers[0]!.secureAddress}`, '--from-tls-ca-path', files.file('ca.crt')]
    const as = (name: string, password: string) => ({
      ROUNDHOUSE_FROM_USER: name,
      ROUNDHOUSE_FROM_PASSWORD: password,
    })
    const denied = /^cannot copy stream hidden: .*TOPIC_AUTHORIZATION_FAILED/m
    for (const mechanism of ['PLAIN', 'SCRAM-SHA-256', 'SCRAM-SHA-512']) {
      const [name, password] = mechanism === 'PLAIN' ? ['plain', 'secret'] : [user.name, user.password]
      const args = [...url, '--from-sasl-mechanism', mechanism, '--dry-run']
      assert.match(await exits(1, args, as(name, password)), denied)
      assert.match(await exits(1, args, as(name, 'wrong')), /rejected the user or password/)
    }
    assert.match(await exits(75, url), /may require SASL/)
    const output = await exits(
      1,
      [...url, '--from-sasl-mechanism', 'SCRAM-SHA-512'],
      as(user.name, user.password),
    )
    assert.match(output, /^incomplete after/)
    assert.match(output, denied)
  })

  it('fails if Kafka hides a selected topic from its user, or may hide groups', async t => {
    const { exits } = await destination(t)
    const admin = new kafkajs.Kafka({ brokers: [from], logLevel: kafkajs.logLevel.NOTHING }).admin()
    t.after(() => admin.disconnect())
    const { AclResourceTypes: types, AclOperationTypes, AclPermissionTypes, ResourcePatternTypes } = kafkajs
    // A resource with an ACL is closed to all other users.
    const reserve = (resourceType: number, resourceName: string) => {
      const rule = {
        principal: 'User:other',
        host: '*',
        operation: AclOperationTypes.ALL,
        permissionType: AclPermissionTypes.ALLOW,
      }
      return admin.createAcls({
        acl: [{ ...rule, resourceType, resourceName, resourcePatternType: ResourcePatternTypes.LITERAL }],
      })
    }
    const url = [`kafkas://${brokers[0]!.secureAddress}`, '--from-tls-ca-path', files.file('ca.crt')]
    const args = [...url, '--from-sasl-mechanism', 'PLAIN', '--dry-run']
    const reports = (pattern: RegExp) =>
      eventually(`${pattern}`, deadlineMs, async () =>
        pattern.test(
          await exits(1, args, { ROUNDHOUSE_FROM_USER: 'plain', ROUNDHOUSE_FROM_PASSWORD: 'secret' }),
        ),
      )
    await reserve(types.TOPIC, 'strict')
    await reports(/^not imported: all topics and groups: the user may not describe strict;/m)
    await reserve(types.CLUSTER, 'kafka-cluster')
    await reports(/^not imported: all topics and groups: .*describe the cluster/m)
  })

  it('loses and repeats nothing when brokers restart and it is killed', async t => {
    const { to, client, exits } = await destination(t)
    const args = [`kafka://${from}`, '--stream', 'bulk', '--stream', 'orders']
    const follow = () => {
      const importer = new Importer([process.execPath, programPath()], to, ...args, '--follow')
      t.after(() => importer.kill('SIGKILL'))
      return importer
    }
    const roundRecords = 100_000
    let rounds = 0
    const produce = async () => {
      const lines = Array.from({ length: roundRecords }, (_, i) => `${i}:${rounds} ${i} ${'x'.repeat(200)}\n`)
      await run(
        'kcat',
        ['-b', from, '-P', '-t', 'bulk', '-K:', '-X', 'enable.idempotence=true'],
        lines.join(''),
      )
      rounds++
    }
    const copied = async () =>
      (await client.streams.describe('bulk').catch(() => null))?.parts.reduce(
        (sum, { end }) => sum + end!,
        0,
      ) ?? 0
    for (let kills = 0; kills < 2; kills++) {
      await produce()
      const [importer, before] = [follow(), await copied()]
      await eventually('progress', deadlineMs, async () => (await copied()) > before)
      await importer.kill('SIGKILL')
    }
    const importer = follow()
    await importer.prints(/^(lagging|following)/m)
    await produce()
    await Promise.all(brokers.map(each => each.kill()))
    await importer.prints(/^retrying: /m)
    await Promise.all(brokers.map(each => each.start()))
    await produce()
    await exits(0, [...args, '--finish'])
    assert.equal((await importer.ended).code, 0, importer.output)
    assert.equal(await copied(), rounds * roundRecords)
    assert.match(await exits(0, [...args, '--compare']), /^compared 401,?000 records: no differences/)
  })
})
