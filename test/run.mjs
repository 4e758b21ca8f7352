/**
 * The test runner: selects files by tier (runner/tiers.mjs), compiles them once (bundle.mjs), runs them with `node:test`
 * and prints a summary (runner/report.mjs). It finds the files itself because the runner of Node.js 20 does not see
 * TypeScript tests in a folder and reports success.
 */
import { existsSync, readFileSync, writeFileSync } from 'node:fs'
import { join, relative, resolve, sep } from 'node:path'
import { run } from 'node:test'
import { parseArgs } from 'node:util'
import { bundle } from './bundle.mjs'
import { groupFiles, needsQuietMachine, readTimes, writeBatches } from './runner/batches.mjs'
import { watchExits } from './runner/hung-exits.mjs'
import { Report } from './runner/report.mjs'
import { filesOf, tierOf, tiers } from './runner/tiers.mjs'
import { changedSince, touchedTests } from './runner/touched.mjs'
import { shortRunFlags, unitFlags } from './runner/v8-flags.mjs'

const help = `Usage: node test/run.mjs [options] [FILE…]

Runs the given test files, or all files of some tiers.

  --tier NAME             ${Object.keys(tiers).join(', ')} (repeatable; default: unit)
  --full                  run tests at full size, and check their assertions on elapsed time
  --touched COMMIT        run only the files of the folders that have changed since this commit
  --except PATH           leave out this file or folder (repeatable)
  --name PATTERN          run only the tests whose name matches this regular expression
  --start-within SECONDS  start no file after this time, and list the files that did not run
  --times                 list the time of every file, not only of those above their budget
  --verbose               list every test
  -h, --help

Environment:
  TEST_SEED          seed of the property tests: an integer, or "random"
  TEST_STRICT=1      fail if a test is skipped because a program is missing
  TEST_REMOTE_SHARDS=1  run the tests of protocols and libraries through nodes that lack most shards
  TEST_SECURED=1     run the integration tests of the client with TLS, users and rules
  TEST_CONCURRENCY   number of test processes at a time (default: 2)
  TEST_TIMEOUT_MS    time after which a test process counts as hung`

function usage(message) {
  console.error(`${message}\n\n${help}`)
  process.exit(2)
}

function parseCommandLine() {
  const options = {
    tier: { type: 'string', multiple: true, default: ['unit'] },
    full: { type: 'boolean', default: false },
    touched: { type: 'string' },
    'start-within': { type: 'string' },
    except: { type: 'string', multiple: true, default: [] },
    name: { type: 'string' },
    times: { type: 'boolean', default: false },
    verbose: { type: 'boolean', default: false },
    help: { type: 'boolean', short: 'h', default: false },
  }
  try {
    return parseArgs({ options, allowPositionals: true })
  } catch (error) {
    return usage(error.message)
  }
}

const { values, positionals } = parseCommandLine()
if (values.help) {
  console.log(help)
  process.exit(0)
}
for (const name of values.tier) if (!Object.hasOwn(tiers, name)) usage(`--tier: there is no tier "${name}"`)
const startWithinMs = Number(values['start-within'] ?? Number.POSITIVE_INFINITY) * 1000
if (Number.isNaN(startWithinMs)) usage('--start-within: expected a number of seconds')
const startUntilMs = Date.now() + startWithinMs
const hasNamedFiles = positionals.length > 0
let files = hasNamedFiles ? positionals.map(name => resolve(name)) : filesOf(values.tier)
for (const name of positionals) if (!existsSync(name)) usage(`${name}: there is no such file`)
for (const path of values.except) {
  const others = files.filter(file => !(file + sep).startsWith(resolve(path) + sep))
  if (others.length === files.length) usage(`--except ${path}: none of the selected files is there`)
  files = others
}
if (values.touched !== undefined) {
  const root = resolve(import.meta.dirname, '..')
  const pathOf = file => relative(root, file).replaceAll(sep, '/')
  const allTests = filesOf(Object.keys(tiers)).map(pathOf)
  const touched = new Set(touchedTests(changedSince(values.touched, root), allTests))
  files = files.filter(file => touched.has(pathOf(file)))
  console.log(`The changes since ${values.touched} touch ${files.length} files.`)
  if (files.length === 0) process.exit(0)
}

if (process.env.TEST_SEED === 'random') process.env.TEST_SEED = String(Math.floor(Math.random() * 2 ** 31))
if (!/^(-?\d+)?$/.test(process.env.TEST_SEED ?? '')) usage('TEST_SEED: expected an integer or "random"')
if (values.full) process.env.ROUNDHOUSE_FULL = '1'
const isFull = process.env.ROUNDHOUSE_FULL === '1'
const isShortRun = !isFull && !hasNamedFiles
const isShortUnitRun = isShortRun && files.every(file => tierOf(file) === 'unit')
if (isShortRun) process.env.TEST_PROPERTIES ??= 'short'

for (const name of ['SIGTERM', 'SIGINT', 'SIGHUP']) process.once(name, () => process.exit(1))
const groups = groupFiles(files)
const compiled = await bundle(groups).catch(() => process.exit(1))
process.env.TEST_BUILD = compiled.directory
const v8Flags = isFull ? [] : shortRunFlags
process.env.TEST_V8_FLAGS = v8Flags.join(' ')
// Test processes inherit the flags of this process.
const preload = (name, search = '') => ['--import', `${new URL(`runner/${name}`, import.meta.url)}${search}`]
process.execArgv.push(...v8Flags, ...(isShortUnitRun ? unitFlags : []), ...preload('cheap-promises.mjs'))
const lateLog = join(compiled.directory, 'late.txt')
writeFileSync(lateLog, '')
if (Number.isFinite(startUntilMs)) {
  const query = new URLSearchParams({ untilMs: startUntilMs, log: lateLog })
  process.execArgv.push(...preload('start-in-time.mjs', `?${query}`))
}

const batches = writeBatches(groups, compiled)
const timesOf = batch => readTimes(compiled).filter(({ file }) => batches.get(batch)?.includes(file))
const timeoutsMs = files.map(file => tiers[isFull ? 'soak' : tierOf(file)].timeoutMs)
const timeoutMs = Number(process.env.TEST_TIMEOUT_MS ?? Math.max(...timeoutsMs))
const report = new Report({
  title: hasNamedFiles ? 'tests' : values.tier.join(', '),
  batches,
  exits: watchExits(timesOf, timeoutMs),
  isVerbose: values.verbose,
  showsOutput: hasNamedFiles || values.verbose,
  isStrict: process.env.TEST_STRICT === '1',
})
const all = [...batches.keys()]
const undisturbed = all.filter(batch => isFull && batches.get(batch).some(needsQuietMachine))
for (const [files, concurrency] of [
  [all.filter(batch => !undisturbed.includes(batch)), Number(process.env.TEST_CONCURRENCY ?? 2)],
  [undisturbed, 1],
]) {
  if (files.length === 0) continue
  const events = run({
    files,
    concurrency,
    timeout: timeoutMs,
    ...(values.name === undefined ? {} : { testNamePatterns: [values.name, '^start of '] }),
  })
  for await (const event of events) report.add(event)
}

const times = readTimes(compiled).map(time => ({ ...time, file: relative('.', time.file) }))
const lateBatches = readFileSync(lateLog, 'utf8').split('\n').slice(0, -1)
report.addLate(lateBatches.flatMap(batch => batches.get(batch)))
// The budgets are for small sizes and short properties.
const hasBudgets = isShortRun
process.exitCode = report.finish(times, { showsAllTimes: values.times || hasNamedFiles, hasBudgets }) ? 0 : 1
