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

/** The one unit file that starts nodes. It starts first, so that no core waits for it at the end. */
const smokeFile = `${sep}smoke.test.ts`

/** See support/simulated-time.ts. */
export const isSimulated = source => /^import '.*\/simulated-time\.ts'$/m.test(readFileSync(source, 'utf8'))

/** The options that a file passes to support/shared-cluster.ts, if it does. */
const clusterOf = source => /\bsharedCluster\((.*)\)/.exec(readFileSync(source, 'utf8'))?.[1]

/** Top-level hooks and changes to the process would affect the other files of a batch. */
function needsOwnProcess(source) {
  if ((familyOf(source) ?? clusterOf(source)) === undefined || isSimulated(source)) return true
  if (source.endsWith(smokeFile)) return true
  const text = readFileSync(source, 'utf8')
  // The hidden class that an object gets depends on all the objects that the process has created.
  if (text.includes('/hidden-classes.ts')) return true
  // Forced collections take much longer in the heap that other clusters have left.
  if (tierOf(source) === 'integration' && text.includes('--expose-gc')) return true
  // A top-level `after` hook runs at the end of the batch. That is too late only for a cluster, which uses CPU time until then.
  if (tierOf(source) !== 'unit' && /^after\(/m.test(text)) return true
  return /^(before|beforeEach|afterEach)\(|process\.(env\.\w+ = |exitCode|on\((?!'warning'))/m.test(text)
}

/** These assert that no node pauses, that no election happens, or how long a failover takes. Another test's load could disturb each. */
const quietFiles = [
  join('docs', 'production.e2e.test.ts'),
  join('processes', 'sizes.soak.test.ts'),
  join('sentinel', 'failover.e2e.test.ts'),
]
export const needsQuietMachine = source => quietFiles.some(file => source.endsWith(file))

/** Returns the files of each batch, in the order in which to start the batches. */
export function groupFiles(files) {
  // Large files tend to take longest. Starting them first keeps a core from idling at the end.
  const weightOf = file => (slowFiles.test(file) ? Number.MAX_SAFE_INTEGER : statSync(file).size)
  const alone = files.filter(needsOwnProcess).sort((a, b) => weightOf(b) - weightOf(a))
  const others = files.filter(file => !alone.includes(file))
  const clusters = new Map(others.map(file => [file, clusterOf(file)]))
  const groups = [...new Set(clusters.values())]
    .filter(options => options !== undefined)
    .map(options => others.filter(file => clusters.get(file) === options))
  for (const family of families) {
    const countMax = family.filesPerBatchMax
    const shared = others.filter(file => clusters.get(file) === undefined && familyOf(file) === family)
    for (let i = 0; i < shared.length; i += countMax) groups.push(shared.slice(i, i + countMax))
  }
  const isSmoke = ([file]) => Number(file.endsWith(smokeFile))
  return [...groups, ...alone.map(file => [file])].sort((a, b) => isSmoke(b) - isSmoke(a))
}

/** Writes a batch for each group, and returns a map from the path of each batch to its source files. */
export function writeBatches(groups, compiled) {
  const batches = new Map()
  for (const [index, group] of groups.entries()) {
    // Node.js 22 and later sort the files by name.
    const path = join(compiled.directory, 'tests', `batch-${String(index).padStart(3, '0')}.js`)
    const module = pathToFileURL(compiled.modules[index]).href
    const markers = group.map(
      file => `${stopwatch}?${new URLSearchParams({ file, log: timesPath(compiled) })}`,
    )
    // The bundler does not keep the order of a file's imports.
    const preloads = isSimulated(group[0]) ? [pathToFileURL(compiled.simulation).href] : []
    // A file of its own may have top-level hooks, which must all exist before the marker test starts.
    const lines =
      group.length === 1
        ? [...preloads, ...markers, module].map(url => `import ${JSON.stringify(url)}`)
        : [
            `import { loadInTurn } from ${JSON.stringify(loader)}`,
            `import loaders from ${JSON.stringify(module)}`,
            `await loadInTurn(${JSON.stringify(markers)}, loaders)`,
          ]
    writeFileSync(path, lines.join('\n'))
    batches.set(path, group)
  }
  // The bundle's own listener deletes the times.
  process.prependListener('exit', status => status !== 0 && printReplays(groups.flat(), compiled))
  return batches
}

/** The test process cannot print this itself, because it may have been killed. */
function printReplays(sources, compiled) {
  const passed = readTimes(compiled).flatMap(({ file, exitCode }) => (exitCode === 0 ? [file] : []))
  for (const source of sources) {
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
