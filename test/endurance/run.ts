/**
 * The endurance run: steady load and faults, then the loss of all nodes and a restore from the archive. Faults and
 * samples take turns, so every sample describes a settled cluster.
 */

import assert from 'node:assert/strict'
import { execFile } from 'node:child_process'
import { randomBytes } from 'node:crypto'
import { appendFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { promisify } from 'node:util'
import { connect } from '../../src/client/entry.ts'
import { Cluster } from '../support/cluster-harness.ts'
import { programPath } from '../support/cluster-program.ts'
import { bucket, type Env, S3Server, s3Env } from '../support/s3-server.ts'
import { cache } from './cache.ts'
import { type Contents, contentsOf, differences } from './contents.ts'
import { Faults } from './faults.ts'
import { jobs } from './jobs.ts'
import { expiringKeys, hotTags, largeCollections, registers, scripts } from './keys.ts'
import { ledger } from './ledger.ts'
import { backupReading, diskReadings, latencyReadings, probeUrl, processReadings } from './measures.ts'
import { UnforcedMoves } from './moves.ts'
import type { Findings } from './report.ts'
import { topics } from './topics.ts'
import { callMsMax, Traffic, type Workload } from './traffic.ts'
import { visitors } from './visitors.ts'

export interface SoakOptions {
  readonly durationMs: number
  readonly faultIntervalMs: number
  readonly sampleIntervalMs: number
  /** A factor for the rates of all workloads. */
  readonly load: number
  readonly nodes: number
  readonly shardCount: number
  readonly usesBucket: boolean
  /** Receives the backups, the samples and the nodes' logs. */
  readonly directory: string
  readonly print: (line: string) => void
}

const startMsMax = 300_000
const downMsMax = 10_000
/** The archive promises to hold all writes but those of the last 5 s. */
const archiveLagMsMax = 5_000
const backupsPerRun = 24
const differencesShown = 10

interface Backups {
  readonly location: string
  /** The directory that has their files. */
  readonly files: string
  readonly env: Env
}

/** The server runs until this process exits. */
async function startBucket(directory: string): Promise<Backups> {
  const server = await new S3Server('minio').start(join(directory, 'backups'))
  const keyFile = join(directory, 'backup.key')
  writeFileSync(keyFile, randomBytes(32).toString('hex'), { mode: 0o600 })
  const env = { ...s3Env(server.endpoint), BACKUP_KEY_FILE: keyFile }
  return { location: `s3://${bucket}/soak`, files: join(server.directory, bucket), env }
}

/** Adds to `findings` as it goes, so that a failed run has a report too. Rejects at the first failed check. */
export async function runSoak(options: SoakOptions, findings: Findings): Promise<void> {
  const { durationMs, nodes, shardCount, directory, print } = options
  const path = join(directory, 'backups')
  const backups = options.usesBucket ? await startBucket(directory) : { location: path, files: path, env: {} }
  const { location, env } = backups
  const roundhouse = (...args: string[]) =>
    promisify(execFile)(process.execPath, [programPath(), ...args], { env: { ...process.env, ...env } })
  const backupMinutes = Math.ceil(durationMs / backupsPerRun / 60_000)
  const backupFlags = `--backup-continuous --backup-interval ${backupMinutes}m --backup-keep 2`.split(' ')
  const memoryFlags = ['--memory', '512MiB']
  const flags = [...memoryFlags, '--backup-dir', location, ...backupFlags]
  const runtime = ['--max-semi-space-size=64', '--expose-gc', '--import', probeUrl]
  const aliveAtMs = Date.now() + durationMs + 3_600_000
  let workloads: readonly Workload[] = []
  let original: Contents = new Map()

  const check = async (cluster: Cluster) => {
    const { address } = cluster.node(1)
    const client = await connect({ addresses: [address], timeout: callMsMax })
    for (const workload of workloads) await workload.check?.(client)
    await client.close()
    await roundhouse('verify', '--node', address)
    return await contentsOf(address, aliveAtMs)
  }

  // Leaving this block kills all nodes and deletes their data.
  await Cluster.with({ nodes, shardCount, flags, runtime, env, startMsMax }, async cluster => {
    try {
      workloads = await endure(cluster, backups.files, options, findings)
      print('checking the remaining data')
      ;[original] = await Promise.all([check(cluster), sleep(archiveLagMsMax)])
      findings.passed.push('Every acknowledged write was found, and the replicas are equal.')
    } finally {
      for (const { id, output } of cluster.nodes) {
        writeFileSync(join(directory, `${id}.log`), output)
        findings.logs.push(output)
      }
    }
  })

  print('restoring a new cluster from the archive')
  await Cluster.with({ nodes: 1, shardCount, flags: memoryFlags, startMsMax }, async cluster => {
    await roundhouse('restore', location, '--at', 'latest', '--node', cluster.node(1).address)
    const found = differences(original, await check(cluster))
    const shown = found.slice(0, differencesShown).join(', ')
    assert.ok(found.length === 0, `the restored cluster has ${found.length} differences: ${shown}`)
    findings.passed.push(`The restored cluster has the same ${original.size} keys, partitions and offsets.`)
  })
}

/** Runs the load to its end, and returns the workloads for their final checks. */
async function endure(cluster: Cluster, backups: string, options: SoakOptions, findings: Findings) {
  const { durationMs, faultIntervalMs, sampleIntervalMs, directory, print } = options
  const [first, second] = [cluster.node(1), cluster.node(2)]
  const client = await connect({ addresses: [first.address], timeout: callMsMax })
  const traffic = new Traffic(client, first.address)
  findings.traffic = traffic
  const workloads: Workload[] = []
  for (const start of [
    registers,
    expiringKeys,
    largeCollections,
    scripts,
    hotTags,
    jobs,
    cache,
    topics,
    ledger,
    visitors,
  ])
    workloads.push(await start(traffic))
  const faults = new Faults(cluster, Math.min(downMsMax, faultIntervalMs / 10))
  const startMs = performance.now()
  const elapsedMs = () => performance.now() - startMs

  const sample = async () => {
    const atMs = Math.round(elapsedMs())
    const latency = latencyReadings(traffic.takeLatencies())
    const own = await processReadings(first)
    const readings = [...own, ...[first, second].flatMap(diskReadings), backupReading(backups), ...latency]
    findings.samples.push({ atMs, readings })
    const values = Object.fromEntries(readings.map(({ name, value }) => [name, Number(value.toFixed(2))]))
    appendFileSync(join(directory, 'samples.jsonl'), `${JSON.stringify({ atMs, ...values })}\n`)
    print(
      [...own, ...latency]
        .map(({ name }) => `${name.replace(`${first.id} `, '')} ${values[name]}`)
        .join('; '),
    )
  }

  const schedule = async () => {
    let faultDueMs = faultIntervalMs
    const moves = new UnforcedMoves()
    let placement = await cluster.status(first)
    while (elapsedMs() < durationMs && !traffic.isStopped) {
      // The latencies of a sample exclude the pause of the previous sample and of any fault.
      traffic.takeLatencies()
      await traffic.hold(Math.min(sampleIntervalMs, durationMs - elapsedMs()))
      faults.assertAlive()
      // With a further node, each holds fewer replicas, so its figures are not comparable.
      if (cluster.awake.length === options.nodes) await sample()
      const previous = placement
      placement = await cluster.status(first)
      moves.add(previous, placement)
      if (elapsedMs() < faultDueMs || elapsedMs() >= durationMs) continue
      const faultStartMs = elapsedMs()
      const description = await faults.next()
      findings.faults.push(description)
      placement = await cluster.status(first)
      print(`${description}; settled after ${Math.round((elapsedMs() - faultStartMs) / 1_000)} s`)
      faultDueMs += faultIntervalMs
    }
    traffic.stop()
    findings.passed.push(`Between the faults, ${moves.leaders} leaders and ${moves.replicas} replicas moved.`)
  }

  const tasks = workloads.flatMap(({ tasks }) => tasks)
  await Promise.all([traffic.run(tasks, options.load), schedule()]).finally(() => traffic.stop())
  await Promise.all(workloads.map(workload => workload.finish?.()))
  faults.assertAlive()
  await client.close()
  return workloads
}
