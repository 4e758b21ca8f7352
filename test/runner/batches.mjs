/**
 * A batch is the entry module of one test process. Starting a process takes longer than most unit test files do, so
 * several of them share a batch. A marker test before each file tells stopwatch.mjs where one file ends and the next starts.
 */
import { existsSync, readFileSync, statSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { pathToFileURL } from 'node:url'
import { tierOf } from './tiers.mjs'

const filesPerBatchMax = 16
const stopwatch = pathToFileURL(join(import.meta.dirname, 'stopwatch.mjs')).href
const timesPath = compiled => join(compiled.directory, 'times.jsonl')

/** Top-level hooks and changes to the process would affect the other files of a batch. */
function needsOwnProcess(source) {
  if (tierOf(source) !== 'unit') return true
  return /^(before|after)(Each)?\(|process\.(env\.\w+ =|exitCode|on\()/m.test(readFileSync(source, 'utf8'))
}

/** Such a file asserts that no election happens, which another test's load on the disk could cause. */
export const needsQuietMachine = source => source.endsWith(join('cluster', 'sizes.e2e.test.ts'))

/** Writes the batches and returns a map from the path of each to its source files, in the order in which to start them. */
export function writeBatches(compiled) {
  const files = [...compiled.sources].map(([module, source]) => ({ module, source }))
  // Large files tend to take longest. Starting them first keeps a core from idling at the end.
  const alone = files
    .filter(({ source }) => needsOwnProcess(source))
    .sort((a, b) => statSync(b.source).size - statSync(a.source).size)
  const shared = files.filter(file => !alone.includes(file))
  const groups = []
  for (let i = 0; i < shared.length; i += filesPerBatchMax) groups.push(shared.slice(i, i + filesPerBatchMax))

  const batches = new Map()
  for (const group of [...groups, ...alone.map(file => [file])]) {
    // Node.js 22 and later sort the files by name.
    const path = join(compiled.directory, 'tests', `batch-${String(batches.size).padStart(3, '0')}.js`)
    const imports = group.flatMap(({ module, source }) => [
      `${stopwatch}?${new URLSearchParams({ file: source, log: timesPath(compiled) })}`,
      pathToFileURL(module).href,
    ])
    writeFileSync(path, imports.map(url => `import ${JSON.stringify(url)}\n`).join(''))
    batches.set(
      path,
      group.map(({ source }) => source),
    )
  }
  return batches
}

/** Returns `{ file, wallMs, cpuMs }` for each file that has finished. */
export function readTimes(compiled) {
  if (!existsSync(timesPath(compiled))) return []
  const lines = readFileSync(timesPath(compiled), 'utf8').trimEnd().split('\n')
  return lines.map(line => JSON.parse(line))
}
