/**
 * `npm run bench -- SUITE…` runs named benchmark suites, each on its own cluster built from the current sources. It
 * writes the results to figures.json, to figures.md and to plots. It exits
 * with status 0 if every measurement succeeded.
 */

import { existsSync, mkdirSync, mkdtempSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join, relative, resolve } from 'node:path'
import { parseArgs } from 'node:util'
import { parseDuration, parseSize } from '../../../../src/base/lib/units.ts'
import { endAll, removeDirectory } from '../../../../src/tools/bench/own-process.ts'
import { programPath } from '../../../support/cluster-program.ts'
import { buildCommit, hasCommit } from '../../../support/other-commit.ts'
import { archive, archiveParts } from './archive.ts'
import { cache } from './cache.ts'
import { cold, coldParts } from './cold.ts'
import { cpu, cpuParts } from './cpu.ts'
import { delay } from './delay.ts'
import { disk } from './disk.ts'
import { freeBytes, shortage, sparedBytes } from './disk-space.ts'
import { doubling } from './doubling.ts'
import { etcd, lists } from './etcd.ts'
import { factsNow } from './facts.ts'
import { follow } from './follow.ts'
import { nodes, shards, values } from './growth.ts'
import { hotSpots, loadEstimate } from './hot-spots.ts'
import { idle } from './idle.ts'
import { interruptions } from './interruptions.ts'
import { kafka } from './kafka.ts'
import { kafkaImport } from './kafka-import.ts'
import { kafkaTransactions } from './kafka-transactions.ts'
import { large, largeRows } from './large.ts'
import { type Part, sectionOf } from './markdown.ts'
import { neighbors } from './neighbors.ts'
import { pageFlags, sections, writeSections } from './page.ts'
import { patterns } from './patterns.ts'
import { svgOf } from './plot.ts'
import { queueParts, queues } from './queues.ts'
import { redis } from './redis.ts'
import { type Context, lineOf, type Suite, type SuiteOptions, type SuiteResult } from './suite.ts'

const suites: readonly Suite[] = [
  cpu,
  patterns,
  delay,
  kafka,
  kafkaTransactions,
  kafkaImport,
  queues,
  etcd,
  lists,
  interruptions,
  neighbors,
  nodes,
  shards,
  values,
  idle,
  cache,
  disk,
  hotSpots,
  loadEstimate,
  redis,
  follow,
  archive,
  large,
  doubling,
  cold,
]
const groups: Readonly<Record<string, readonly Suite[]>> = {
  growth: [nodes, shards, values],
  page: suites.filter(({ name }) => sections.some(({ suite }) => suite === name)),
  all: suites,
}

const doublingCases = '1000000:8,1000000:64,1000000:8:2GiB,10000000:8'

const usage = `usage: npm run bench -- SUITE… [options]

Suites (name one or more):
${suites.map(({ name, summary }) => `  ${name.padEnd(12)} ${summary}`).join('\n')}
  growth       ${groups.growth!.map(each => each.name).join(', ')}
  all          all suites
  page         the suites of docs/reference/benchmarks.md, with its settings. It rewrites the tables there and in the
               README. "page SUITE…" measures only these again

  --duration 3s                 duration of each case, after --warm-up 1s
  --in-flight 1,64,256          concurrent requests in the etcd suite
  --rounds 2                    runs per system in the etcd and neighbors suites; --kills 10 runs per event in the
                                interruptions suite
  --nodes 1,3,5                 cluster sizes; --shards 1,16,64,256,1024; --values 16,128,1KiB,16KiB,128KiB,1MiB
  --list-keys 10000,1000000     keys in the lists suite
  --idle 10s                    how long to measure an idle cluster; --idle-shards 64,1024
  --cache-keys 50000            keys that fit in the cache; --cache-databases 0,2
  --disk 32MiB                  data for each data type and value size in the disk suite
  --large-keys 5000000,50000000 keys in the large suite; --large-records 5GiB; 0 skips either; --large-memory 512MiB or none
  --large-from DIR,DIR          copies these data directories of a stopped single node instead of loading keys
  --large-rows ${largeRows.join(',')}
                                its measurements; peer adds Redis or cp, and latency writes at --move-rate 500 per second
                                and measures for --move-quiet 10s before and after
  --doubling-cases ${doublingCases}
                                the cases of the doubling suite, each as KEYS:SHARDS or KEYS:SHARDS:SIZE_OF_RECORDS
  --archive-keys 5000000        keys that the archive suite rolls forward; --archive-shards 64, --archive-idle 30s,
                                --archive-parts ${archiveParts.join(',')}. It also uses --rounds and --duration
  --cold-keys 500000,5000000    keys in the cold suite, or --cold-from DIR,DIR as above; --cold-parts writes,reads,elections.
                                Reads and elections use the last, with --cold-memory 256MiB and --cold-iops 3000.
                                --baseline PATH runs that build instead
  --cold-image node:22-slim     a Docker image with Node.js, which must already be pulled
  --queue-parts rate,rate-sharded,failover,failover-redis
                                parts of the queues suite; failover-sharded adds failovers in database 0
  --queue-duration 4s           duration of each of the --rounds runs for a rate; --queue-jobs 10000 in the failover parts
  --follow-keys 1000000,10000000
                                keys under load in the follow suite, with --follow-jobs 50000 for --follow-duration 30s;
                                --follow-type-keys 100000 in the first copy of each type, or 0 to skip these; --follow-nodes 3;
                                --follow-sources redis,roundhouse; --follow-load-from start, or copied to spare the first copy
  --cpu-parts ${cpuParts.join(',')}
                                parts of the cpu suite, which needs Linux; --cpu-rounds 6 runs of --cpu-duration 10s,
                                each after --cpu-warm-up 15s
  --baseline COMMIT             a commit, or the main.js of a build, that the cpu suite also measures
  --limit 30m                   time limit for each suite; the default for large is 4h
  --out docs/plots              directory for figures.json, figures.md and the plots; replaces earlier results

The queues, follow, large, redis and neighbors suites need redis-server in PATH, and the last also
needs redis-benchmark and kcat.
The kafka-import suite needs kcat, java and KAFKA_BROKER_CLASSPATH (see .ci/release).
The etcd and interruptions suites need etcd (Debian: etcd-server, etcd-client).
The cold suite needs Docker on Linux, and root to read the container's counters.
Run benchmarks on an otherwise idle machine.
`

const args = process.argv.slice(2)
const isForPage = args[0] === 'page'
const { values: flags, positionals } = parseArgs({
  // The last value of an option counts.
  args: isForPage ? [...pageFlags, ...args] : args,
  allowPositionals: true,
  options: {
    duration: { type: 'string', default: '3s' },
    'warm-up': { type: 'string', default: '1s' },
    'in-flight': { type: 'string', default: '1,64,256' },
    rounds: { type: 'string', default: '2' },
    kills: { type: 'string', default: '10' },
    nodes: { type: 'string', default: '1,3,5' },
    shards: { type: 'string', default: '1,16,64,256,1024' },
    values: { type: 'string', default: '16,128,1KiB,16KiB,128KiB,1MiB' },
    idle: { type: 'string', default: '10s' },
    'idle-shards': { type: 'string', default: '64,1024' },
    'cache-keys': { type: 'string', default: '50000' },
    'list-keys': { type: 'string', default: '10000,1000000' },
    'cache-databases': { type: 'string', default: '0,2' },
    disk: { type: 'string', default: '32MiB' },
    'queue-parts': { type: 'string', default: 'rate,rate-sharded,failover,failover-redis' },
    'queue-duration': { type: 'string', default: '4s' },
    'queue-jobs': { type: 'string', default: '10000' },
    'follow-keys': { type: 'string', default: '1000000,10000000' },
    'follow-nodes': { type: 'string', default: '3' },
    'follow-sources': { type: 'string', default: 'redis,roundhouse' },
    'follow-load-from': { type: 'string', default: 'start' },
    'follow-jobs': { type: 'string', default: '50000' },
    'follow-duration': { type: 'string', default: '30s' },
    'follow-type-keys': { type: 'string', default: '100000' },
    'move-rate': { type: 'string', default: '500' },
    'move-quiet': { type: 'string', default: '10s' },
    'large-keys': { type: 'string', default: '5000000,50000000' },
    'large-from': { type: 'string', default: '' },
    'large-records': { type: 'string', default: '5GiB' },
    'large-rows': { type: 'string', default: largeRows.join(',') },
    'large-memory': { type: 'string', default: '512MiB' },
    'doubling-cases': { type: 'string', default: doublingCases },
    'archive-keys': { type: 'string', default: '5000000' },
    'archive-shards': { type: 'string', default: '64' },
    'archive-idle': { type: 'string', default: '30s' },
    'archive-parts': { type: 'string', default: archiveParts.join(',') },
    'cold-keys': { type: 'string', default: '500000,5000000' },
    'cold-from': { type: 'string', default: '' },
    'cold-parts': { type: 'string', default: coldParts.join(',') },
    'cold-image': { type: 'string', default: 'node:22-slim' },
    'cold-memory': { type: 'string', default: '256MiB' },
    'cold-iops': { type: 'string', default: '3000' },
    'cpu-parts': { type: 'string', default: cpuParts.join(',') },
    'cpu-rounds': { type: 'string', default: '6' },
    'cpu-warm-up': { type: 'string', default: '15s' },
    'cpu-duration': { type: 'string', default: '10s' },
    baseline: { type: 'string', default: '' },
    limit: { type: 'string', default: '' },
    out: { type: 'string', default: 'docs/plots' },
    help: { type: 'boolean', default: false },
  },
})
type Flag = Exclude<keyof typeof flags, 'help' | 'out'>

const limitMsDefault = 30 * 60_000

const violations: string[] = []

function read(flag: Flag, text: string, parse: (text: string) => number | undefined, min: number): number {
  const value = parse(text.trim())
  if (value !== undefined && Number.isSafeInteger(value) && value >= min) return value
  violations.push(`--${flag}: ${JSON.stringify(text)} is not understood`)
  return min
}

const integer = (text: string) => (/^[0-9]{1,9}$/.test(text) ? Number(text) : undefined)
const size = (text: string) => parseSize(text) ?? integer(text)
const one = (flag: Flag, parse = integer, min = 1) => read(flag, flags[flag], parse, min)
const list = (flag: Flag, parse = integer) => flags[flag].split(',').map(each => read(flag, each, parse, 1))

function baselineOf(given: string): string {
  if (existsSync(given) || !hasCommit(given)) return resolve(given)
  // The build must outlive `endAll`, which removes the other temporary directories after each suite.
  const directory = mkdtempSync(join(tmpdir(), 'roundhouse-baseline-'))
  process.on('exit', () => removeDirectory(directory))
  return buildCommit(given, directory)
}

function optionsOf(): SuiteOptions {
  return {
    durationMs: one('duration', parseDuration),
    warmUpMs: one('warm-up', parseDuration, 0),
    rounds: one('rounds'),
    kills: one('kills'),
    inFlight: list('in-flight'),
    nodes: list('nodes'),
    shards: list('shards'),
    values: list('values', size),
    idleMs: one('idle', parseDuration),
    idleShards: list('idle-shards'),
    baselinePath: flags.baseline === '' ? null : baselineOf(flags.baseline),
    cpuParts: flags['cpu-parts'].split(','),
    cpuRounds: one('cpu-rounds'),
    cpuWarmUpMs: one('cpu-warm-up', parseDuration),
    cpuMs: one('cpu-duration', parseDuration),
    cacheKeys: one('cache-keys'),
    listKeys: list('list-keys'),
    cacheDatabases: flags['cache-databases']
      .split(',')
      .map(each => read('cache-databases', each, integer, 0)),
    diskBytes: one('disk', size),
    moveRate: one('move-rate'),
    moveQuietMs: one('move-quiet', parseDuration),
    largeKeys: flags['large-from'] !== '' || flags['large-keys'] === '0' ? [] : list('large-keys'),
    largeFrom: flags['large-from'] === '' ? [] : flags['large-from'].split(',').map(path => resolve(path)),
    largeRecordBytes: one('large-records', size, 0),
    largeRows: flags['large-rows'].split(','),
    largeMemory: flags['large-memory'],
    doublingCases: flags['doubling-cases'].split(',').map(each => {
      const [keys = '', shardCount = '', records = '0'] = each.split(':')
      return {
        keys: read('doubling-cases', keys, integer, 1),
        shardCount: read('doubling-cases', shardCount, integer, 1),
        recordBytes: read('doubling-cases', records, size, 0),
      }
    }),
    archiveKeys: one('archive-keys'),
    archiveShards: one('archive-shards'),
    archiveIdleMs: one('archive-idle', parseDuration),
    archiveParts: flags['archive-parts'].split(','),
    coldKeys: flags['cold-from'] === '' ? list('cold-keys') : [],
    coldFrom: flags['cold-from'] === '' ? [] : flags['cold-from'].split(',').map(path => resolve(path)),
    coldParts: flags['cold-parts'].split(','),
    coldImage: flags['cold-image'],
    coldMemoryBytes: one('cold-memory', size),
    coldReadsPerSecond: one('cold-iops'),
    queueParts: flags['queue-parts'].split(','),
    queueMs: one('queue-duration', parseDuration),
    followKeys: list('follow-keys'),
    followNodes: one('follow-nodes'),
    followSources: flags['follow-sources'].split(','),
    isFirstCopyLoaded: flags['follow-load-from'] === 'start',
    followJobs: one('follow-jobs'),
    followMs: one('follow-duration', parseDuration),
    followTypeKeys: one('follow-type-keys', integer, 0),
    queueJobs: one('queue-jobs', integer, 10),
  }
}

async function main(): Promise<number> {
  if (flags.help) {
    process.stdout.write(usage)
    return 0
  }
  const options = optionsOf()
  for (const part of options.queueParts.filter(part => !queueParts.includes(part)))
    violations.push(`--queue-parts: expected ${queueParts.join(', ')}, got ${JSON.stringify(part)}`)
  if (options.baselinePath !== null && !existsSync(options.baselinePath))
    violations.push(
      `--baseline: ${options.baselinePath} does not exist, and ${flags.baseline} is not a commit`,
    )
  for (const part of options.cpuParts.filter(part => !cpuParts.includes(part)))
    violations.push(`--cpu-parts: expected ${cpuParts.join(', ')}, got ${JSON.stringify(part)}`)
  for (const row of options.largeRows.filter(row => !largeRows.includes(row)))
    violations.push(`--large-rows: expected ${largeRows.join(', ')}, got ${JSON.stringify(row)}`)
  for (const path of options.largeFrom.filter(path => !existsSync(join(path, 'node.json'))))
    violations.push(`--large-from: ${path} is not a data directory`)
  if (!['start', 'copied'].includes(flags['follow-load-from']))
    violations.push('--follow-load-from: expected start or copied')
  for (const kind of options.followSources.filter(kind => !['redis', 'roundhouse'].includes(kind)))
    violations.push(`--follow-sources: expected redis, roundhouse, got ${JSON.stringify(kind)}`)
  for (const part of options.archiveParts.filter(part => !archiveParts.includes(part)))
    violations.push(`--archive-parts: expected ${archiveParts.join(', ')}, got ${JSON.stringify(part)}`)
  for (const part of options.coldParts.filter(part => !coldParts.includes(part)))
    violations.push(`--cold-parts: expected ${coldParts.join(', ')}, got ${JSON.stringify(part)}`)
  for (const path of options.coldFrom.filter(path => !existsSync(join(path, 'node.json'))))
    violations.push(`--cold-from: ${path} is not a data directory`)
  const givenLimitMs = flags.limit === '' ? null : one('limit', parseDuration)
  const named = isForPage && positionals.length > 1 ? positionals.slice(1) : positionals
  if (named.length === 0) violations.push('name a suite')
  const chosen = suites.filter(suite =>
    named.some(name => name === suite.name || groups[name]?.includes(suite) === true),
  )
  const unknown = named.filter(name => !(name in groups) && !suites.some(suite => suite.name === name))
  if (unknown.length > 0) violations.push(`no suite is called ${unknown.join(', ')}`)
  if (violations.length > 0) {
    process.stderr.write(`${violations.join('\n')}\n\n${usage}`)
    return 2
  }
  const tooLarge = chosen.flatMap(suite => {
    const text = shortage(suite.spaceNeeded(options))
    return text === null ? [] : [`${suite.name}: ${text}`]
  })
  if (tooLarge.length > 0) {
    process.stderr.write(`${tooLarge.join('\n')}\n`)
    return 2
  }
  const root = resolve(import.meta.dirname, '../../../..')
  const out = resolve(flags.out)
  const facts = factsNow(root, args)
  const startedMs = performance.now()
  const seconds = () => Math.round((performance.now() - startedMs) / 1_000)
  const controller = new AbortController()
  for (const name of ['SIGINT', 'SIGTERM', 'SIGHUP'] as const)
    process.on(name, () => {
      // A second signal exits immediately. An exit handler stops the child processes.
      if (controller.signal.aborted) process.exit(130)
      controller.abort(new Error('stopped'))
    })
  process.stderr.write('compiled from the sources as they are\n')
  // These are the flags that `roundhouse` itself starts with.
  const program = [process.execPath, '--max-semi-space-size=64', programPath()]
  mkdirSync(out, { recursive: true })
  const parts: Part[] = []
  for (const [index, suite] of chosen.entries()) {
    if (controller.signal.aborted) break
    const print = (line: string) =>
      process.stderr.write(
        `${String(seconds()).padStart(5)} s  ${index + 1}/${chosen.length} ${suite.name}: ${line}\n`,
      )
    const startedMs = performance.now()
    const { name, summary } = suite
    let result: SuiteResult | null = null
    let error: string | null = null
    try {
      const limitMs = givenLimitMs ?? suite.limitMs ?? limitMsDefault
      result = await guarded(suite, { options, program, print, signal: controller.signal }, limitMs)
      if (isForPage && (result.missing ?? []).length === 0) writeSections(root, facts, name, result.tables)
    } catch (thrown) {
      const text = thrown instanceof Error ? thrown.message : String(thrown)
      print(`not measured: ${text}`)
      error = lineOf(text)
    }
    const took = (performance.now() - startedMs) / 1_000
    parts.push({ name, summary, result, error, seconds: took })
    print(`${Math.round(took)} s`)
    // Save after each suite, so that a later failure does not lose earlier results.
    const json = { facts, options, suites: parts }
    writeFileSync(join(out, 'figures.json'), `${JSON.stringify(json, null, 2)}\n`)
    writeFileSync(
      join(out, 'figures.md'),
      sectionOf(facts, parts, relative(join(root, 'docs/reference'), out) || '.'),
    )
    for (const { name: file, chart } of result?.charts ?? [])
      writeFileSync(join(out, `${file}.svg`), svgOf(chart))
  }
  process.stdout.write(sectionOf(facts, parts, relative(join(root, 'docs/reference'), out) || '.'))
  process.stderr.write(
    `\n${seconds()} s; ${relative('.', join(out, 'figures.md'))} has this, beside figures.json\n`,
  )
  const failed = parts.filter(
    ({ result, error }) => error !== null || result === null || (result.missing ?? []).length > 0,
  )
  const left = chosen.slice(parts.length)
  if (failed.length > 0) process.stderr.write(`not all of: ${failed.map(({ name }) => name).join(', ')}\n`)
  if (left.length > 0) process.stderr.write(`not begun: ${left.map(({ name }) => name).join(', ')}\n`)
  return failed.length + left.length === 0 ? 0 : 1
}

const spaceCheckEveryMs = 1_000
/** A suite that is still running this long after its abort is abandoned. */
const endMsMax = 60_000
/** An uncaught error fails the running suite. */
let fail: (error: unknown) => void = error => {
  process.stderr.write(`${error instanceof Error ? error.stack : String(error)}\n`)
  process.exit(1)
}
process.on('uncaughtException', error => fail(error))

/** Runs a suite within its time and disk limits and cleans up afterward, so that it cannot block the next suite. */
async function guarded(suite: Suite, context: Context, limitMs: number): Promise<SuiteResult> {
  const short = shortage(suite.spaceNeeded(context.options))
  if (short !== null) throw new Error(short)
  const own = new AbortController()
  const signal = AbortSignal.any([context.signal, own.signal])
  const timers = [
    setTimeout(() => own.abort(new Error(`it takes longer than ${limitMs / 1_000} s (--limit)`)), limitMs),
    setInterval(() => {
      if (freeBytes() < sparedBytes) own.abort(new Error('the disk is full but for what others may need'))
    }, spaceCheckEveryMs),
  ]
  const before = fail
  fail = error => own.abort(error)
  try {
    const stuck = new Promise<never>((_, reject) =>
      signal.addEventListener('abort', () => {
        timers.push(setTimeout(() => reject(signal.reason as Error), endMsMax))
      }),
    )
    return await Promise.race([suite.run({ ...context, signal }), stuck])
  } finally {
    fail = before
    for (const timer of timers) clearTimeout(timer)
    // Stop any processes that the suite leaked.
    endAll()
  }
}

process.exit(await main())
