/** `npm run soak`: the command line of the endurance run (run.ts). */
import { mkdtempSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { formatDuration, parseDuration } from '../../src/base/lib/units.ts'
import { parseCommandLine, usage } from '../command-line.ts'
import { removeDirectory } from '../support/cluster-node.ts'
import { missingS3 } from '../support/s3-server.ts'
import { shortage } from '../tools/bench/suites/disk-space.ts'
import { type Findings, judgedMsMin, reportOf } from './report.ts'
import { runSoak } from './run.ts'

const help = `Usage: npm run soak -- [options]

Runs real nodes with continuous backup under a steady load of every kind, and restarts, adds and removes nodes.
It checks every acknowledged write, and ends by restoring the archive into a new cluster and comparing the two. A run
of at least ${formatDuration(judgedMsMin)} also fails if memory, descriptors, timers, disk use or latency still grow in its second half.
It needs Linux. The directory that it prints holds the report, the samples and the logs, and after a failure the backups.

  --duration TIME          how long the load runs (default 2h)
  --fault-interval TIME    time between faults (default 3m)
  --sample-interval TIME   time between samples, each of which pauses node1 to collect garbage (default 30s)
  --load N                 factor for all rates; 1 is about 300 operations per second (default 1).
                           With less, caches and files take longer to fill, and can look like leaks
  --nodes N                3 or 5; with five, no node has every shard (default 3)
  --shards N               number of shards (default 16)
  --bucket                 back up to a bucket of MinIO on this machine, with a key, instead of to a directory
  -h, --help

"npm run test:soak" is something else: the tier of slow tests.`

const values = parseCommandLine(help, {
  duration: { type: 'string', default: '2h' },
  'fault-interval': { type: 'string', default: '3m' },
  'sample-interval': { type: 'string', default: '30s' },
  load: { type: 'string', default: '1' },
  nodes: { type: 'string', default: '3' },
  shards: { type: 'string', default: '16' },
  bucket: { type: 'boolean', default: false },
})

const spaceNeededBytes = 4 * 2 ** 30

const durationOf = (name: 'duration' | 'fault-interval' | 'sample-interval') =>
  parseDuration(values[name]) || usage(`--${name} ${values[name]}: expected a duration, such as 30s or 2h`)

function positive(name: 'load' | 'shards'): number {
  const value = Number(values[name])
  return value > 0 && Number.isFinite(value)
    ? value
    : usage(`--${name} ${values[name]}: expected a positive number`)
}

const options = {
  durationMs: durationOf('duration'),
  faultIntervalMs: durationOf('fault-interval'),
  sampleIntervalMs: durationOf('sample-interval'),
  load: positive('load'),
  nodes:
    [3, 5].find(each => String(each) === values.nodes) ?? usage(`--nodes ${values.nodes}: expected 3 or 5`),
  shardCount: positive('shards'),
  usesBucket: values.bucket,
}
if (options.sampleIntervalMs > options.faultIntervalMs)
  usage('--sample-interval: expected at most --fault-interval, because a fault follows a sample')
if (process.platform !== 'linux') usage('the endurance run reads /proc, so it needs Linux')
if (values.bucket && missingS3('minio')) usage('--bucket: minio is not installed')
const tooSmall = shortage(spaceNeededBytes)
if (tooSmall !== null) usage(tooSmall)

const directory = mkdtempSync(join(tmpdir(), 'roundhouse-soak-'))
const print = (line: string) =>
  console.error(`${new Date(performance.now()).toISOString().slice(11, 19)}  ${line}`)
const findings: Findings = { samples: [], faults: [], passed: [], failures: [], logs: [], traffic: null }
print(`writing to ${directory}`)
await runSoak({ ...options, directory, print }, findings).catch((error: Error) => {
  findings.failures.push(error.message)
})
const { text, hasPassed } = reportOf(findings, options.durationMs)
writeFileSync(join(directory, 'report.txt'), `${text}\n`)
if (hasPassed) removeDirectory(join(directory, 'backups'))
// After a failure, clients are still connected and would keep the process alive.
process.stdout.write(`${text}\n\nThe report, samples and logs are in ${directory}\n`, () =>
  process.exit(hasPassed ? 0 : 1),
)
