/**
 * The secured configuration: TLS, users, rules and a peer secret. Every call then passes through the guards of src/wire/auth, which an
 * open node skips.
 */
import { readFileSync, writeFileSync } from 'node:fs'
import { type ChannelCredentials, credentials, Metadata } from '@grpc/grpc-js'
import { type Cluster, type ClusterOptions, startCluster } from '../../src/testing.ts'
import { lineFor } from '../../src/tools/cli/server/user-add.ts'
import { CertificateDirectory } from '../base/net/tls/certificates.ts'

const user = 'app'
const password = 'the password of the tests'
/** Each kind of object has its own rule, as in a real policy. */
const policy = [
  ...['key@*:*', 'geo:*', 'channel:*'].flatMap(object => [`${object}, read`, `${object}, write`]),
  ...['produce', 'consume', 'admin'].map(action => `stream:*, ${action}`),
  ...['read', 'admin'].map(action => `cluster, ${action}`),
].map(rule => `p, ${user}, ${rule}\n`)

export class Secured {
  private readonly directory = new CertificateDirectory('admin:admin', `client:${user}`)
  private readonly ca = this.directory.file('ca.crt')
  /** The options of `connect`. */
  readonly login = { user, password, tls: { ca: this.ca } }
  /** The variables of the command line. */
  readonly env = { ROUNDHOUSE_USER: user, ROUNDHOUSE_PASSWORD: password, TLS_CA_PATH: this.ca }
  readonly authorization = `Basic ${Buffer.from(`${user}:${password}`).toString('base64')}`
  private readonly files = {
    users_file: this.directory.file('users'),
    acl_policy_file: this.directory.file('policy.csv'),
    peer_secret_file: this.directory.file('peer-secret'),
  }

  constructor() {
    writeFileSync(this.files.users_file, lineFor(user, password))
    writeFileSync(this.files.acl_policy_file, policy.join(''))
    writeFileSync(this.files.peer_secret_file, 'the secret of the nodes\n')
  }

  /** The options of `tls.connect` for a client that sends the password, or that a certificate identifies as the same user. */
  socketOptions(identity: 'password' | 'certificate'): { ca: Buffer; cert?: Buffer; key?: Buffer } {
    const { cert, key } = this.directory.of(user)
    const ca = readFileSync(this.ca)
    return identity === 'password' ? { ca } : { ca, cert: readFileSync(cert), key: readFileSync(key) }
  }

  grpcCredentials(): ChannelCredentials {
    const metadata = new Metadata()
    metadata.set('authorization', this.authorization)
    return credentials.combineChannelCredentials(
      credentials.createSsl(readFileSync(this.ca)),
      credentials.createFromMetadataGenerator((_, done) => done(null, metadata)),
    )
  }

  /** The flags of `serve`. */
  flagsOf(nodeId: string): string[] {
    const { cert, key } = this.certificateOf(nodeId)
    const settings = { ...this.files, tls_ca_path: this.ca, tls_cert_path: cert, tls_key_path: key }
    return Object.entries(settings).flatMap(([name, path]) => [`--${name.replaceAll('_', '-')}`, path])
  }

  /** Like `startCluster`, with a certificate for each node. A cluster reads `settings` and `tls` again for each node that it adds. */
  async startCluster({ nodes = 3, settings = {}, ...options }: ClusterOptions = {}): Promise<Cluster> {
    const tls = { ca: this.ca, admin: this.directory.of('admin'), node: this.certificateOf('node1') }
    Object.assign(settings, this.files)
    const cluster = await startCluster({ ...options, nodes: 1, settings, tls })
    const add = cluster.add.bind(cluster)
    cluster.add = () => {
      tls.node = this.certificateOf(`node${cluster.nodes.length + 1}`)
      return add()
    }
    while (cluster.nodes.length < nodes) await cluster.add()
    await cluster.settled()
    return cluster
  }

  private certificateOf(nodeId: string): { readonly cert: string; readonly key: string } {
    this.directory.create(nodeId)
    return this.directory.of(nodeId)
  }
}
