/**
 * A batch is the entry module of one test process. Starting a process and compiling the program take longer than most unit
 * test files do, so many of them share a batch.
 * A marker test before each file shows where one file ends and the next starts.
 */
import { existsSync, readFileSync, statSync, writeFileSync } from 'node:fs'
import { join, relative, sep } from 'node:path'
import { pathToFileURL } from 'node:url'
import { tierOf } from './tiers.mjs'

const stopwatch = pathToFileURL(join(import.meta.dirname, 'stopwatch.mjs')).href
const loader = pathToFileURL(join(import.meta.dirname, 'load-in-turn.mjs')).href
const timesPath = compiled => join(compiled.directory, 'times.jsonl')

/** The files of a family run much the same code, which a shared process loads and optimizes once. */
const families = [
  { tier: 'unit', folders: /./, filesPerBatchMax: 120 },
  { tier: 'integration', folders: /\/test\/wire\/(?!auth|peer)/, filesPerBatchMax: 4 },
  // These tests run on simulated time.
  {
    tier: 'integration',
    folders: /\/test\/(sim|core|cluster\/node\/control|cluster\/shard\/(loop|reads|replica))\//,
    filesPerBatchMax: 12,
  },
]
const familyOf = source =>
  families.find(({ tier, folders }) => tier === tierOf(source) && folders.test(source.replaceAll(sep, '/')))
/** These files are small but take long. */
const slowFiles = /\b(fuzz|operations|lmdb-state)\.integration\.test\.ts$/

/** See support/simulated-time.ts. */
export const isSimulated = source => /^import '.*\/simulated-time\.ts'$/m.test(readFileSync(source, 'utf8'))

/** The options that a file passes to support/shared-cluster.ts, if it does. */
const clusterOf = source => /\bsharedCluster\((.*)\)/.exec(readFileSync(source, 'utf8'))?.[1]

/** Top-level hooks and changes to the process would affect the other files of a batch. */
function needsOwnProcess(source) {
  if ((familyOf(source) ?? clusterOf(source)) === undefined || isSimulated(source)) return true
  const text = readFileSync(source, 'utf8')
  // Forced collections take much longer in the heap that other clusters have left.
  if (tierOf(source) === 'integration' && text.includes('--expose-gc')) return true
  return /^(before|after)(Each)?\(|process\.(env\.\w+ = |exitCode|on\()/m.test(text)
}

/** These assert that no node pauses, that no election happens, or how long a failover takes. Another test's load could disturb each. */
const quietFiles = [
  join('docs', 'production.e2e.test.ts'),
  join('processes', 'sizes.soak.test.ts'),
  join('sentinel', 'failover.e2e.test.ts'),
]
export const needsQuietMachine = source => quietFiles.some(file => source.endsWith(file))

/** Writes the batches and returns a map from the path of each to its source files, in the order in which to start them. */
export function writeBatches(compiled) {
  const files = [...compiled.sources].map(([module, source]) => ({ module, source }))
  // Large files tend to take longest. Starting them first keeps a core from idling at the end.
  const weightOf = ({ source }) => (slowFiles.test(source) ? Number.MAX_SAFE_INTEGER : statSync(source).size)
  const alone = files
    .filter(({ source }) => needsOwnProcess(source))
    .sort((a, b) => weightOf(b) - weightOf(a))
  const others = files.filter(file => !alone.includes(file))
  const clusters = new Set(others.flatMap(({ source }) => clusterOf(source) ?? []))
  const groups = [...clusters].map(options => others.filter(({ source }) => clusterOf(source) === options))
  for (const family of families) {
    const countMax = family.filesPerBatchMax
    const shared = others.filter(
      ({ source }) => clusterOf(source) === undefined && familyOf(source) === family,
    )
    for (let i = 0; i < shared.length; i += countMax) groups.push(shared.slice(i, i + countMax))
  }

  const batches = new Map()
  for (const group of [...groups, ...alone.map(file => [file])]) {
    // Node.js 22 and later sort the files by name.
    const path = join(compiled.directory, 'tests', `batch-${String(batches.size).padStart(3, '0')}.js`)
    const urls = group.flatMap(({ module, source }) => [
      `${stopwatch}?${new URLSearchParams({ file: source, log: timesPath(compiled) })}`,
      pathToFileURL(module).href,
    ])
    // The bundler does not keep the order of a file's imports.
    if (isSimulated(group[0].source)) urls.unshift(pathToFileURL(compiled.simulation).href)
    // A file of its own may have top-level hooks, which must all exist before the marker test starts.
    const lines =
      group.length === 1
        ? urls.map(url => `import ${JSON.stringify(url)}`)
        : [
            `import { loadInTurn } from ${JSON.stringify(loader)}`,
            `await loadInTurn(${JSON.stringify(urls)})`,
          ]
    writeFileSync(path, lines.join('\n'))
    batches.set(
      path,
      group.map(({ source }) => source),
    )
  }
  // The bundle's own listener deletes the times.
  process.prependListener('exit', status => status !== 0 && printReplays(compiled))
  return batches
}

/** The test process cannot print this itself, because it may have been killed. */
function printReplays(compiled) {
  const passed = readTimes(compiled).flatMap(({ file, exitCode }) => (exitCode === 0 ? [file] : []))
  for (const source of compiled.sources.values()) {
    if (passed.includes(source) || !isSimulated(source)) continue
    console.log(`To replay: TEST_SEED=${process.env.TEST_SEED || 1} npm test -- ${relative('.', source)}`)
  }
}

/** Returns `{ file, wallMs, cpuMs }` for each file that has finished. The last one of a process also has its `exitCode`. */
export function readTimes(compiled) {
  if (!existsSync(timesPath(compiled))) return []
  // A running process may not have finished the last line.
  const lines = readFileSync(timesPath(compiled), 'utf8').split('\n').slice(0, -1)
  return lines.map(line => JSON.parse(line))
}
