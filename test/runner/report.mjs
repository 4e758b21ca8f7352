/** Turns the events of `node:test` into terminal output: failures, skipped tests, the time per file and one line of totals. */
import { relative } from 'node:path'
import { inspect } from 'node:util'
import { withSourcePositions } from './source-positions.mjs'
import { tierOf, tiers } from './tiers.mjs'

/** How much of a test process's output is retained to explain its failure. */
const outputCharsMax = 4_000
const previewCharsMax = 800
/**
 * The only reasons for which a strict run accepts a skipped test: it belongs to a full run, it reads third-party
 * data that is not in this repository, or it needs a privilege. No package installation can fix these.
 */
const acceptedSkip = /test:full|ROUNDHOUSE_REFERENCE|may not mount|needs unshare/
/** Reported by Node.js 20 for the tests that `--name` excludes. */
const filteredOut = 'test name does not match pattern'

const seconds = ms => (ms / 1000).toFixed(1)

export class Report {
  #options
  #passed = 0
  #fileCount
  #filesStarted = 0
  #failures = []
  #skips = []
  #lateFiles = []
  /** The source file whose events are arriving. `node:test` reports one process after another. */
  #file = ''
  /** The names of the enclosing suites, by nesting level. */
  #suites = []
  #output = new Map()

  constructor(options) {
    this.#options = options
    this.#fileCount = [...options.batches.values()].flat().length
  }

  add({ type, data }) {
    if (type === 'test:start') this.#suites[data.nesting] = data.name
    else if (type === 'test:stdout' || type === 'test:stderr') this.#addOutput(data.file, data.message)
    // This is how an error that is thrown after its test has ended is reported.
    else if (type === 'test:diagnostic' && /^(Warning|Error): /.test(data.message)) this.#print(data.message)
    else if (type === 'test:diagnostic' && this.#options.isVerbose && data.nesting > 0)
      this.#print(data.message)
    else if (type === 'test:pass') this.#addPass(data)
    else if (type === 'test:fail' && data.todo === undefined) this.#addFailure(data)
  }

  /** Notes the files that did not start within the time limit. */
  addLate(files) {
    this.#lateFiles.push(...files)
    this.#fileCount -= files.length
  }

  /** Prints the summary and returns whether the run passed. */
  finish(times, { showsAllTimes, hasBudgets }) {
    const { title, isStrict } = this.#options
    const sorted = times.toSorted((a, b) => b.cpuMs - a.cpuMs)
    const aboveBudget = sorted.filter(({ file, cpuMs }) => hasBudgets && cpuMs > tiers[tierOf(file)].cpuMsMax)
    if (showsAllTimes) this.#printTimes('file', sorted)
    this.#printTimes('files above the CPU budget of their tier', aboveBudget)

    for (const file of this.#lateFiles) this.#print(`not started in time: ${relative('.', file)}`)
    for (const { name, reason } of this.#skips) {
      if (isStrict && !acceptedSkip.test(reason))
        this.#failures.push(`FAILED ${name}\nTEST_STRICT does not allow this test to be skipped: ${reason}`)
      else this.#print(`skipped ${name}: ${reason}`)
    }
    for (const batch of this.#options.exits.leaked) {
      const files = this.#options.batches.get(batch)?.map(file => relative('.', file)) ?? [batch]
      this.#failures.push(`FAILED the process of ${files.join(', ')}\nit left a child that holds its output`)
    }
    if (this.#passed + this.#skips.length + this.#failures.length + this.#lateFiles.length === 0)
      this.#failures.push('FAILED: no tests ran')
    if (this.#failures.length === 0 && this.#filesStarted < this.#fileCount)
      this.#failures.push(
        `FAILED: a test process exited early; ${this.#filesStarted} of ${this.#fileCount} files ran`,
      )
    for (const failure of this.#failures) this.#print(`\n${failure}`)

    const counts = `${this.#passed} passed, ${this.#failures.length} failed, ${this.#skips.length} skipped`
    const cpuMs = times.reduce((sum, time) => sum + time.cpuMs, 0)
    const duration = `${seconds(performance.now())} s (${seconds(cpuMs)} s of CPU)`
    const late = this.#lateFiles.length > 0 ? `; ${this.#lateFiles.length} files not started in time` : ''
    this.#print(`\n${times.length} files in ${duration}\n${title}: ${counts}${late}`)
    return this.#failures.length === 0
  }

  #printTimes(heading, times) {
    if (times.length > 0) this.#print(`  wall s   CPU s  ${heading}`)
    for (const { file, wallMs, cpuMs } of times)
      this.#print(`${seconds(wallMs).padStart(8)}${seconds(cpuMs).padStart(8)}  ${file}`)
  }

  #addPass(data) {
    if (data.nesting === 0 && data.name.startsWith('start of ')) return this.#startFile(data.name.slice(9))
    if (this.#options.batches.has(data.name) || data.skip === filteredOut) return
    if (data.skip !== undefined && data.skip !== false) {
      this.#skips.push({
        name: this.#nameOf(data),
        reason: data.skip === true ? 'no reason given' : data.skip,
      })
    } else if (data.details.type !== 'suite') {
      this.#passed++
      if (this.#options.isVerbose)
        this.#print(`ok ${this.#nameOf(data)} (${seconds(data.details.duration_ms)} s)`)
    }
  }

  #addFailure(data) {
    const { error } = data.details
    if (error?.failureType === 'subtestsFailed' && this.#failures.length > 0) return
    const sources = this.#options.batches.get(data.name)
    const { killed, leaked } = this.#options.exits
    if (leaked.has(data.name)) return
    if (killed.has(data.name) && error?.signal === 'SIGKILL')
      return this.#print(
        `the process of ${relative('.', sources.at(-1))} has passed, and hung while it exited`,
      )
    let name = this.#nameOf(data)
    let details = describeError(error?.cause ?? error)
    if (sources !== undefined) {
      // The process itself failed: it hung, crashed or could not load a file.
      const suspects = sources.includes(this.#file) ? [this.#file] : sources
      name = `the process of ${suspects.map(file => relative('.', file)).join(', ')}`
      details = `${error.message} (${error.signal ?? `exit status ${error.exitCode}`})\n`
      details += this.#output.get(data.name) ?? ''
    }
    this.#failures.push(`FAILED ${name}\n${details}`)
    // The summary of a long tier can be an hour away.
    this.#print([`not ok ${name}`, ...details.slice(0, previewCharsMax).split('\n')].join('\n  '))
  }

  #addOutput(batch, text) {
    if (this.#options.showsOutput) this.#print(text.trimEnd())
    else this.#output.set(batch, ((this.#output.get(batch) ?? '') + text).slice(-outputCharsMax))
  }

  #startFile(file) {
    this.#file = file
    this.#filesStarted++
    if (!process.stdout.isTTY) return
    const line = `[${this.#filesStarted}/${this.#fileCount}] ${relative('.', file)}`
    process.stdout.write(`\x1b[K${line.slice(0, process.stdout.columns - 1)}\r`)
  }

  #nameOf({ name, nesting }) {
    return [relative('.', this.#file), ...this.#suites.slice(0, nesting), name].join(' › ')
  }

  #print(line) {
    process.stdout.write(`${process.stdout.isTTY ? '\x1b[K' : ''}${withSourcePositions(line)}\n`)
  }
}

/** The stack without Node.js internals, followed by the causes. fast-check reports the failed assertion as a cause. */
function describeError(error) {
  if (typeof error?.stack !== 'string') return typeof error === 'string' ? error : inspect(error)
  const stack = error.stack.replace(/\n\s+at .*\bnode:.*/g, '')
  return error.cause === undefined ? stack : `${stack}\nCaused by: ${describeError(error.cause)}`
}
