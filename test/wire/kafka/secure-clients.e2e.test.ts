/** Real Kafka clients on a node with TLS, client certificates, users and rules. */
import assert from 'node:assert/strict'
import { readFileSync, writeFileSync } from 'node:fs'
import { after, before, describe, it } from 'node:test'
import { Admin } from '@platformatic/kafka'
import kafkajs from 'kafkajs'
import { type Cluster, startCluster } from '../../../src/testing.ts'
import { lineFor } from '../../../src/tools/cli/server/user-add.ts'
import { CertificateDirectory } from '../../base/net/tls/certificates.ts'
import { debianPython, missing, run } from './programs.ts'

const [noKcat, noPython] = await Promise.all([
  missing('kcat', '-V'),
  missing(debianPython, '-c', 'import kafka'),
])

describe('Kafka clients with credentials', () => {
  const files = new CertificateDirectory('node1', 'client:ada', 'admin:root')
  const ca = files.file('ca.crt')
  let cluster: Cluster
  let address: string

  before(async () => {
    writeFileSync(files.file('users'), lineFor('ada', 'secret'), { mode: 0o600 })
    writeFileSync(
      files.file('policy.csv'),
      ['admin', 'produce', 'consume'].map(action => `p, ada, stream:ada*, ${action}\n`).join(''),
    )
    cluster = await startCluster({
      nodes: 1,
      tls: { ca, node: files.of('node1'), admin: files.of('root') },
      settings: { users_file: files.file('users'), acl_policy_file: files.file('policy.csv') },
    })
    address = cluster.addresses[0]!
  })
  after(() => cluster.stop())

  it('kcat logs in with a password or a certificate, and obeys the rules', { skip: noKcat }, async () => {
    const kcat = (options: readonly string[], args: string, input?: string) =>
      run(
        'kcat',
        [
          '-b',
          address,
          ...[`ssl.ca.location=${ca}`, ...options].flatMap(each => ['-X', each]),
          ...args.split(' '),
        ],
        input,
      )
    const sasl = [
      'security.protocol=sasl_ssl',
      'sasl.mechanism=PLAIN',
      'sasl.username=ada',
      'sasl.password=secret',
    ]
    const { cert, key } = files.of('ada')
    const mutual = ['security.protocol=ssl', `ssl.certificate.location=${cert}`, `ssl.key.location=${key}`]
    await kcat(sasl, '-P -t ada1', 'hello\n')
    assert.equal(await kcat(mutual, '-G ada -X auto.offset.reset=earliest -e ada1'), 'hello\n')
    await assert.rejects(kcat(sasl, '-P -t other', 'hello\n'), /Topic authorization failed/)
    await assert.rejects(kcat(['security.protocol=ssl'], '-C -t ada1 -e'), /Topic authorization failed/)
  })

  it('kafkajs and @platformatic/kafka log in, and report a wrong password or mechanism', async () => {
    const ssl = { ca: readFileSync(ca) }
    const list = async (mechanism: 'plain' | 'scram-sha-256', password: string) => {
      const sasl = { mechanism, username: 'ada', password } as kafkajs.SASLOptions
      const admin = new kafkajs.Kafka({
        brokers: [address],
        ssl,
        sasl,
        logLevel: kafkajs.logLevel.NOTHING,
      }).admin()
      try {
        await admin.connect()
        return await admin.listTopics()
      } finally {
        await admin.disconnect()
      }
    }
    const sasl = { mechanism: 'PLAIN', username: 'ada', password: 'secret' } as const
    const admin = new Admin({ clientId: 'test', bootstrapBrokers: [address], tls: ssl, sasl })
    await admin.createTopics({ topics: ['ada2'] }).finally(() => admin.close())
    assert.ok((await list('plain', 'secret')).includes('ada2'))
    await assert.rejects(list('plain', 'guess'), /wrong user name or password/)
    await assert.rejects(list('scram-sha-256', 'secret'), /does not support the requested SASL mechanism/)
  })

  it('kafka-python logs in with version 0 of the handshake', { skip: noPython }, async () => {
    const script = `
import kafka, sys
producer = kafka.KafkaProducer(bootstrap_servers=sys.argv[1], security_protocol='SASL_SSL', ssl_cafile=sys.argv[2],
    sasl_mechanism='PLAIN', sasl_plain_username='ada', sasl_plain_password='secret')
print(producer.send('ada3', b'hello').get(60).offset)`
    assert.equal(await run(debianPython, ['-c', script, address, ca]), '0\n')
  })
})
