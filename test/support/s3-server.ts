/** MinIO or SeaweedFS on the loopback address, with one bucket. */
import { mkdirSync } from 'node:fs'
import { devNull } from 'node:os'
import { after, before } from 'node:test'
import { inPath, OwnProcess, temporaryDirectory } from '../../src/tools/bench/own-process.ts'
import { eventually } from './cluster-harness.ts'
import { freePort, removeDirectory } from './cluster-node.ts'

export type S3Program = 'minio' | 'weed'
export type Env = Readonly<Record<string, string>>

export const bucket = 'backups'
export const credentials = { accessKeyId: 'roundhouse-test', secretAccessKey: 'a-secret-for-the-tests' }

/** The reason to skip a test, or false. */
export const missingS3 = (program: S3Program) => inPath(program) === null && `${program} is not installed`

/** With these variables, the AWS SDK reads no file of the user, and contacts only the endpoint. */
export const isolatedEnv = (endpoint: string): Env => ({
  AWS_ENDPOINT_URL: endpoint,
  AWS_REGION: 'us-east-1',
  AWS_EC2_METADATA_DISABLED: 'true',
  AWS_CONFIG_FILE: devNull,
  AWS_SHARED_CREDENTIALS_FILE: devNull,
  AWS_SDK_JS_NODE_VERSION_SUPPORT_WARNING_DISABLED: 'true',
})

export const s3Env = (endpoint: string): Env => ({
  ...isolatedEnv(endpoint),
  AWS_ACCESS_KEY_ID: credentials.accessKeyId,
  AWS_SECRET_ACCESS_KEY: credentials.secretAccessKey,
})

/** Replaces all `AWS_*` variables of this process. A store reads them at its first request. */
export function useEnv(env: Env): void {
  for (const name of Object.keys(process.env)) if (name.startsWith('AWS_')) delete process.env[name]
  Object.assign(process.env, env)
}

export class S3Server {
  endpoint = ''
  directory = ''
  private child: OwnProcess | null = null
  private readonly program: S3Program

  constructor(program: S3Program) {
    this.program = program
  }

  /** Shares one server among the tests of a `describe`. */
  static shared(program: S3Program): S3Server {
    const server = new S3Server(program)
    before(() => server.start())
    after(async () => {
      await server.stop()
      removeDirectory(server.directory)
    })
    return server
  }

  /** Also points this process at the server. The default directory is removed when the process exits. */
  async start(directory = temporaryDirectory('roundhouse-s3-')): Promise<this> {
    mkdirSync(directory, { recursive: true })
    const port = await freePort()
    this.endpoint = `http://127.0.0.1:${port}`
    this.directory = directory
    const { command, env } = this.program === 'minio' ? minio(port) : await weed(port)
    const child = new OwnProcess({
      name: this.program,
      command,
      env: { PATH: process.env.PATH, HOME: directory, ...env },
      directory,
      isSupervised: false,
    })
    this.child = child
    useEnv(s3Env(this.endpoint))
    const s3 = await this.client()
    const object = { Bucket: bucket, Key: 'ready' }
    await eventually(`${this.program} stores an object`, 120_000, async () => {
      if (!child.isRunning) return true
      await s3.createBucket({ Bucket: bucket }).catch(() => {})
      await s3.putObject({ ...object, Body: Buffer.alloc(4_096) })
      return await s3.deleteObject(object)
    }).finally(() => s3.destroy())
    if (!child.isRunning) throw new Error(`${this.program} has exited:\n${child.lastLines()}`)
    return this
  }

  /** A client that bypasses the code under test. */
  async client() {
    const { S3 } = await import('@aws-sdk/client-s3')
    const { endpoint } = this
    return new S3({ endpoint, credentials, region: 'us-east-1', forcePathStyle: true, maxAttempts: 1 })
  }

  async stop(): Promise<void> {
    await this.child?.kill()
  }
}

const minio = (port: number) => ({
  command: ['minio', 'server', '--quiet', '--address', `127.0.0.1:${port}`, '.'],
  env: {
    MINIO_ROOT_USER: credentials.accessKeyId,
    MINIO_ROOT_PASSWORD: credentials.secretAccessKey,
    MINIO_UPDATE: 'off',
    MINIO_BROWSER: 'off',
  },
})

async function weed(port: number) {
  const flags = ['-dir=.', '-ip=127.0.0.1', '-ip.bind=127.0.0.1', '-master.telemetry=false']
  flags.push('-master.volumeSizeLimitMB=256', '-master.electionTimeout=300ms', '-volume.max=32')
  flags.push('-s3', `-s3.port=${port}`, `-s3.port.grpc=${await freePort()}`, '-s3.port.iceberg=0')
  flags.push('-s3.localSocket=s3.sock', '-filer.localSocket=filer.sock')
  for (const part of ['master', 'volume', 'filer'])
    flags.push(`-${part}.port=${await freePort()}`, `-${part}.port.grpc=${await freePort()}`)
  return { command: ['weed', 'server', ...flags], env: s3Env(`http://127.0.0.1:${port}`) }
}
