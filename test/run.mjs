/**
 * The test runner: selects files by tier (runner/tiers.mjs), compiles them once (bundle.mjs), runs them with `node:test`
 * and prints a summary (runner/report.mjs). It finds the files itself because the runner of Node.js 20 does not see
 * TypeScript tests in a folder and reports success.
 */
import { relative, resolve, sep } from 'node:path'
import { run } from 'node:test'
import { pathToFileURL } from 'node:url'
import { parseArgs } from 'node:util'
import { bundle } from './bundle.mjs'
import { needsQuietMachine, readTimes, writeBatches } from './runner/batches.mjs'
import { watchExits } from './runner/hung-exits.mjs'
import { Report } from './runner/report.mjs'
import { filesOf, tiers } from './runner/tiers.mjs'
import { shortRunFlags, unitFlags } from './runner/v8-flags.mjs'

const help = `Usage: node test/run.mjs [options] [FILE…]

Runs the given test files, or all files of a tier.

  --tier NAME      ${Object.keys(tiers).join(', ')} (default: unit)
  --except PATH    leave out this file or folder of the tier (repeatable)
  --name PATTERN   run only the tests whose name matches this regular expression
  --times          list the time of every file, not only of the slowest
  --verbose        list every test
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
    tier: { type: 'string', default: 'unit' },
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
if (!Object.hasOwn(tiers, values.tier)) usage(`--tier: there is no tier "${values.tier}"`)
const tier = tiers[values.tier]
const hasNamedFiles = positionals.length > 0
let files = hasNamedFiles ? positionals.map(name => resolve(name)) : filesOf(values.tier)
for (const path of values.except) {
  const others = files.filter(file => !(file + sep).startsWith(resolve(path) + sep))
  if (others.length === files.length) usage(`--except ${path}: none of the selected files is there`)
  files = others
}

if (process.env.TEST_SEED === 'random') process.env.TEST_SEED = String(Math.floor(Math.random() * 2 ** 31))
if (!/^(-?\d+)?$/.test(process.env.TEST_SEED ?? '')) usage('TEST_SEED: expected an integer or "random"')
// A file that is named on the command line always runs its properties in full.
if (tier.hasShortProperties && !hasNamedFiles) process.env.TEST_PROPERTIES ??= 'short'
if (tier.isFullSize) process.env.ROUNDHOUSE_FULL = '1'

for (const name of ['SIGTERM', 'SIGINT', 'SIGHUP']) process.once(name, () => process.exit(1))
const compiled = await bundle(files).catch(() => process.exit(1))
process.env.TEST_BUILD = compiled.directory
const v8Flags = process.env.ROUNDHOUSE_FULL === '1' ? [] : shortRunFlags
process.env.TEST_V8_FLAGS = v8Flags.join(' ')
// Test processes inherit the flags of this process.
const preload = pathToFileURL(resolve(import.meta.dirname, 'runner/cheap-promises.mjs')).href
const isUnitTier = values.tier === 'unit' && !hasNamedFiles
process.execArgv.push(...v8Flags, ...(isUnitTier ? unitFlags : []), '--import', preload)

const batches = writeBatches(compiled)
const exitCodeOf = batch =>
  readTimes(compiled).find(({ file }) => file === batches.get(batch)?.at(-1))?.exitCode
const report = new Report({
  title: hasNamedFiles ? 'tests' : values.tier,
  batches,
  exits: watchExits(exitCodeOf),
  isVerbose: values.verbose,
  showsOutput: hasNamedFiles || values.verbose,
  isStrict: process.env.TEST_STRICT === '1',
})
const all = [...batches.keys()]
const undisturbed = all.filter(batch => batches.get(batch).some(needsQuietMachine))
for (const [files, concurrency] of [
  [all.filter(batch => !undisturbed.includes(batch)), Number(process.env.TEST_CONCURRENCY ?? 2)],
  [undisturbed, 1],
]) {
  if (files.length === 0) continue
  const events = run({
    files,
    concurrency,
    timeout: Number(process.env.TEST_TIMEOUT_MS ?? tier.timeoutMs),
    ...(values.name === undefined ? {} : { testNamePatterns: [values.name, '^start of '] }),
  })
  for await (const event of events) report.add(event)
}

const times = readTimes(compiled).map(time => ({ ...time, file: relative('.', time.file) }))
process.exitCode = report.finish(times, values.times || hasNamedFiles) ? 0 : 1
