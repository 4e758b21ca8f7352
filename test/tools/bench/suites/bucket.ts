/** Compares a bucket with a key against a local directory, and counts the requests of an idle cluster. */
import { randomBytes } from 'node:crypto'
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { inParallel } from '../../../../src/base/lib/in-parallel.ts'
import { connect } from '../../../../src/client/entry.ts'
import { OwnCluster } from '../../../../src/tools/bench/own-cluster.ts'
import { OwnProcess, removeDirectory, temporaryDirectory } from '../../../../src/tools/bench/own-process.ts'
import { Cluster, eventually } from '../../../support/cluster-harness.ts'
import { S3Proxy } from '../../../support/s3-proxy.ts'
import { bucket as bucketName, type Env, missingS3, S3Server, s3Env } from '../../../support/s3-server.ts'
import { memoryOfProcess } from './memory.ts'
import { pause } from './pause.ts'
import type { Context, Suite } from './suite.ts'

const delayMs = 100
const shardCount = 64
const valueBytes = 16 * 1024
const pollMs = 50
const startMsMax = 300_000
const dayMs = 86_400_000

export const bucket: Suite = {
  name: 'bucket',
  summary: 'Backups to a bucket with a key, compared with a local directory',
  spaceNeeded: ({ bucketBytes }) => 2 ** 30 + 8 * bucketBytes,
  async run(context) {
    if (missingS3('minio')) throw new Error('there is no minio in PATH')
    const directory = temporaryDirectory()
    const server = await new S3Server('minio').start(join(directory, 'minio'))
    const proxy = await new S3Proxy().start(server.endpoint)
    proxy.delayMs = delayMs
    const keyFile = join(directory, 'backup.key')
    writeFileSync(keyFile, randomBytes(32).toString('hex'))
    const env = { ...s3Env(proxy.endpoint), BACKUP_KEY_FILE: keyFile }
    try {
      const { bucketBytes, bucketIdleMs } = context.options
      const rows = bucketBytes === 0 ? [] : await compare(context, directory, env)
      const idle = bucketIdleMs === 0 ? null : await idleRequests(context, proxy, env)
      const caption = `${bucketBytes / 2 ** 20} MiB of random values in ${shardCount} shards on one node; MinIO on the same machine, with ${delayMs} ms added to each request; the target is a ratio of at most 1.5`
      const head = ['', 'directory s', 'bucket s', 'ratio', 'directory, peak MiB', 'bucket, peak MiB']
      const notes =
        idle === null
          ? []
          : [
              `Three idle nodes made ${idle.length} requests in ${bucketIdleMs / 1_000} s, or ${Math.round((idle.length * dayMs) / bucketIdleMs)} per day. The target is at most 5,000.`,
            ]
      return {
        tables: rows.length === 0 ? [] : [{ caption, head, rows }],
        charts: [],
        notes,
        data: { rows, idle },
      }
    } finally {
      proxy.stop()
      await server.stop()
      removeDirectory(directory)
    }
  },
}

async function compare(context: Context, directory: string, env: Env) {
  const { program, signal, options } = context
  const withNode = async <Result>(work: (address: string) => Promise<Result>) => {
    const cluster = await OwnCluster.start({ program, nodes: 1, shardCount, signal })
    return await work(cluster.nodes[0]!.address).finally(() => cluster.stop())
  }
  const places = [
    { location: join(directory, 'backup'), env: {} },
    { location: `s3://${bucketName}/backup`, env },
  ]
  const [backups, restores] = [[] as Measured[], [] as Measured[]]
  await withNode(async address => {
    const client = await connect({ addresses: [address], timeout: 60_000 })
    const keys = Array.from({ length: Math.ceil(options.bucketBytes / valueBytes) }, (_, i) => `bench:${i}`)
    await inParallel(keys, 64, key => client.set(key, randomBytes(valueBytes))).finally(() => client.close())
    const backUp = (location: string, env: Env) =>
      measure(context, ['backup', location, '--full-speed', '--node', address], env)
    // The first backup also waits for the checkpoints of the load.
    await backUp(join(directory, 'first'), {})
    for (const { location, env } of places) backups.push(await backUp(location, env))
  })
  for (const { location, env } of places)
    restores.push(await withNode(address => measure(context, ['restore', location, '--node', address], env)))
  const rowOf = (name: string, [local, remote]: readonly Measured[]) => [
    ...[name, local!.seconds, remote!.seconds, remote!.seconds / local!.seconds],
    ...[local!.peakMib, remote!.peakMib],
  ]
  return [rowOf('backup', backups), rowOf('restore', restores)]
}

interface Measured {
  readonly seconds: number
  /** The private memory of the command. */
  readonly peakMib: number
}

async function measure({ program, signal, print }: Context, words: string[], env: Env): Promise<Measured> {
  const startedMs = performance.now()
  const cli = new OwnProcess({
    name: words[0]!,
    command: [...program, ...words],
    env: { PATH: process.env.PATH, TMPDIR: process.env.TMPDIR, ...env },
    isSupervised: false,
  })
  let peakMib = 0
  try {
    while (cli.isRunning) {
      peakMib = Math.max(peakMib, memoryOfProcess(cli.pid)?.privateMib ?? 0)
      await pause(pollMs, signal)
    }
  } finally {
    await cli.kill()
  }
  if ((await cli.ended).code !== 0) throw new Error(`${words[0]} failed:\n${cli.lastLines()}`)
  const seconds = (performance.now() - startedMs) / 1_000
  print(`${words[0]} ${words[1]}: ${seconds.toFixed(1)} s, ${Math.round(peakMib)} MiB`)
  return { seconds, peakMib }
}

/** Returns the operation of each request. */
async function idleRequests({ program, signal, options }: Context, proxy: S3Proxy, env: Env) {
  const flags = ['--backup-dir', `s3://${bucketName}/idle`, '--backup-continuous']
  let operations: readonly string[] = []
  await Cluster.with({ shardCount: 8, flags, env, program: program.at(-1)!, startMsMax }, async cluster => {
    await eventually('the archive has a backup', startMsMax, async () => {
      await pause(1_000, signal)
      return (await cluster.status(cluster.node(1))).archives[0]?.state === 'covered'
    })
    // The cluster records that backup in its own log.
    await pause(15_000, signal)
    proxy.operations = []
    await pause(options.bucketIdleMs, signal)
    operations = [...proxy.operations]
  })
  return operations
}
