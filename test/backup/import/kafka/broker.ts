/** Apache Kafka on loopback. KAFKA_BROKER_CLASSPATH must name the jars of the broker, which `.ci/install --soak` provides. */
import { createPrivateKey, randomBytes } from 'node:crypto'
import { readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import type { CertificateFiles } from '../../../../src/base/net/tls/certificates.ts'
import {
  OwnProcess,
  ownPort,
  removeDirectory,
  temporaryDirectory,
} from '../../../../src/tools/bench/own-process.ts'
import { eventually } from '../../../support/cluster-harness.ts'
import { missing, run } from '../../../wire/kafka/programs.ts'

const classpath = process.env.KAFKA_BROKER_CLASSPATH

/** The reason to skip a test, or false. */
export const noBroker =
  classpath === undefined ? 'KAFKA_BROKER_CLASSPATH is not set' : await missing('java', '-version')

/** It can log in with every mechanism. SCRAM must escape the name. */
export const user = { name: 'ada=1', password: 'sécret' }

const javaFlags = [
  '-Xmx512m',
  '-XX:TieredStopAtLevel=1',
  '-XX:+UseSerialGC',
  '-Dfile.encoding=UTF-8',
  '-cp',
  classpath!,
]

export class Broker {
  /** Without a login. */
  readonly address: string
  /** With TLS and SASL, if the broker has a certificate. */
  readonly secureAddress: string
  private readonly directory = temporaryDirectory()
  private readonly file = join(this.directory, 'server.properties')
  private process: OwnProcess | null = null

  private constructor(port: number, securePort: number) {
    this.address = `127.0.0.1:${port}`
    this.secureAddress = `127.0.0.1:${securePort}`
  }

  /** The first broker is also the controller. */
  static async startAll(count: number, certificate?: CertificateFiles): Promise<Broker[]> {
    const [clusterId, controller] = [
      `A${randomBytes(15).toString('base64url')}A`,
      `127.0.0.1:${await ownPort()}`,
    ]
    const startOne = async (_: unknown, id: number) => {
      const broker = new Broker(await ownPort(), await ownPort())
      broker.configure(id, controller, certificate)
      await run('java', [
        ...javaFlags,
        'kafka.tools.StorageTool',
        'format',
        '-t',
        clusterId,
        '-c',
        broker.file,
      ])
      await broker.start()
      return broker
    }
    return await Promise.all(Array.from({ length: count }, startOne))
  }

  private configure(id: number, controller: string, certificate: CertificateFiles | undefined): void {
    const keystore = join(this.directory, 'keystore.pem')
    if (certificate !== undefined) {
      const key = createPrivateKey(readFileSync(certificate.key)).export({ type: 'pkcs8', format: 'pem' })
      writeFileSync(keystore, `${key}${readFileSync(certificate.cert)}`)
    }
    const jaas = (mechanism: string) =>
      `listener.name.sasl_ssl.${mechanism}.sasl.jaas.config=org.apache.kafka.common.security.`
    const secure = [
      'ssl.keystore.type=PEM',
      `ssl.keystore.location=${keystore}`,
      'sasl.enabled.mechanisms=PLAIN,SCRAM-SHA-256,SCRAM-SHA-512',
      `${jaas('plain')}plain.PlainLoginModule required user_plain="secret";`,
      ...['scram-sha-256', 'scram-sha-512'].map(each => `${jaas(each)}scram.ScramLoginModule required;`),
    ]
    const listeners = [
      `PLAINTEXT://${this.address}`,
      certificate ? `SASL_SSL://${this.secureAddress}` : [],
      id === 0 ? `CONTROLLER://${controller}` : [],
    ]
    const lines = [
      `node.id=${id}`,
      `process.roles=${id === 0 ? 'broker,controller' : 'broker'}`,
      `controller.quorum.voters=0@${controller}`,
      'controller.listener.names=CONTROLLER',
      `listeners=${listeners.flat().join(',')}`,
      'listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,SASL_SSL:SASL_SSL',
      `log.dirs=${join(this.directory, 'log')}`,
      ...['offsets.topic', 'transaction.state.log'].flatMap(each => [
        `${each}.replication.factor=1`,
        `${each}.num.partitions=4`,
      ]),
      'transaction.state.log.min.isr=1',
      'group.initial.rebalance.delay.ms=0',
      'log.cleaner.backoff.ms=200',
      'log.cleaner.dedupe.buffer.size=8000000',
      'authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer',
      'allow.everyone.if.no.acl.found=true',
      'super.users=User:ANONYMOUS',
      ...(certificate ? secure : []),
    ]
    writeFileSync(this.file, lines.join('\n'))
  }

  async start(): Promise<void> {
    const command = ['java', ...javaFlags, 'kafka.Kafka', this.file]
    const started = new OwnProcess({
      name: 'kafka',
      command,
      env: { PATH: process.env.PATH },
      isSupervised: false,
    })
    this.process = started
    await eventually('the broker responds', 180_000, async () => {
      if (!started.isRunning) throw new Error(started.output)
      return (await missing('kcat', '-b', this.address, '-L', '-m', '2')) === false
    })
  }

  async kill(): Promise<void> {
    await this.process?.kill('SIGKILL')
  }

  async remove(): Promise<void> {
    await this.kill()
    removeDirectory(this.directory)
  }
}
