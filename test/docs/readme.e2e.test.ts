/**
 * Runs the README's examples in their order on one cluster, in an empty directory, as a reader without Docker would. Only the
 * ports differ, and `npm start` and `./roundhouse` run the program under test.
 */
import assert from 'node:assert/strict'
import { execFile, spawnSync } from 'node:child_process'
import { mkdirSync, readFileSync, symlinkSync, writeFileSync } from 'node:fs'
import { dirname, join, resolve } from 'node:path'
import { it } from 'node:test'
import { pathToFileURL } from 'node:url'
import { promisify } from 'node:util'
import { OwnProcess, removeDirectory, temporaryDirectory } from '../../src/tools/bench/own-process.ts'
import { basePort } from '../support/base-port.ts'
import { eventually } from '../support/cluster-harness.ts'
import { programPath } from '../support/cluster-program.ts'

const root = resolve(import.meta.dirname, '../..')
const missing = ['curl', 'grpcurl', 'kcat', 'redis-cli'].find(name => spawnSync(name, ['--help']).error)
const skip = missing === undefined ? false : `${missing} is not installed`
const time = /\d{4}-\d\d-\d\dT[\d:.]+Z/
const patienceMs = 120_000

/** What the examples print where the README does not show it, by a part of the command. Every example must succeed. */
const outputs: Readonly<Record<string, RegExp>> = {
  '"command":"GET"': /aGVsbG8=/,
  'roundhouse import': /50,?000/,
  'roundhouse status': /node4/,
  'rebalance --watch': /\d+ replicas moved in .*^node\d +node4 /ms,
  HGETALL: /Ada/,
  '/kv/greeting': /^hello/,
  'consume orders': /1\n.*2\n.*3\n/,
  'tsx hello.mts': /^hello\n/,
  'node queue.mjs': /^Welcome, Ada\n/,
  'database list': /^2 .*10\.0 GiB +allkeys-lru/m,
  'kcat ': /^order 7 is paid\n/,
  'roundhouse restore':
    /would:.*restored: 50,?\d{3} keys.*to undo it: roundhouse restore data\/backups --at /s,
}

/** Returns the commands in blocks and in the text, and the programs that the reader is told to save. */
function examplesIn(readme: string): { commands: string[]; files: Map<string, string> } {
  const commands: string[] = []
  const files = new Map<string, string>()
  let name: string | undefined
  const pattern = /^```(\w*)\n(.*?)\n```$|save\sthis\sas\s`(.+?)`|`((?:npx|node|\.\/roundhouse) .+?)`/gims
  for (const [, language, block = '', savedAs, inline] of readme.matchAll(pattern)) {
    // A block of text is a diagram.
    if (language === 'text') continue
    const lines = block.replaceAll('\\\n', '').split('\n')
    if (savedAs !== undefined) name = savedAs
    else if (inline !== undefined) commands.push(inline)
    else if (language !== 'sh') {
      assert.ok(name !== undefined && !files.has(name), `this example has no file name:\n${block}`)
      files.set(name, block)
    } else commands.push(...lines)
  }
  return { commands: commands.filter(line => !/^(#|$)|npm test/.test(line)), files }
}

/** Provides the packages that the examples import from the checkout. */
function installPackages(directory: string): void {
  const own = join(directory, 'node_modules/roundhouse')
  const entry = pathToFileURL(join(root, 'src/client/entry.ts'))
  mkdirSync(own, { recursive: true })
  writeFileSync(join(own, 'package.json'), JSON.stringify({ type: 'module', exports: './entry.js' }))
  writeFileSync(join(own, 'entry.js'), `export * from '${entry}'`)
  symlinkSync(join(root, 'node_modules/bullmq'), join(directory, 'node_modules/bullmq'))
}

it('the examples of the README work in their order on one cluster', { skip }, async t => {
  const [directory, port] = [temporaryDirectory(), await basePort()]
  const readme = readFileSync(join(root, 'README.md'), 'utf8')
  const { commands, files } = examplesIn(
    readme.replaceAll(/\b808([1-4])\b/g, (_, n) => `${port + Number(n) - 1}`),
  )
  for (const part of Object.keys(outputs))
    assert.ok(
      commands.some(line => line.includes(part)),
      `no example has ${part}`,
    )
  for (const [name, text] of files) writeFileSync(join(directory, name), text)
  installPackages(directory)

  const env = {
    PATH: `${dirname(process.execPath)}:${join(root, 'node_modules/.bin')}:${process.env.PATH}`,
    TMPDIR: directory,
    ROUNDHOUSE_NODE: `127.0.0.1:${port}`,
  }
  const inBash = (line: string) => {
    const script = line.replaceAll('./roundhouse', `node '${programPath()}'`).replaceAll('npx ', '')
    return ['--norc', '-o', 'pipefail', '-c', script]
  }
  const run = async (line: string) => {
    const options = { cwd: directory, env, timeout: patienceMs }
    const { stdout, stderr } = await promisify(execFile)('bash', inBash(line), options)
    return stdout + stderr
  }
  const running: OwnProcess[] = []
  const stopAll = () => Promise.all(running.splice(0).map(each => each.stop()))
  t.after(() => stopAll().finally(() => removeDirectory(directory)))
  /** For a command that runs until Ctrl-C. */
  const start = async (line: string, awaited: RegExp) => {
    const command = ['bash', ...inBash(`exec env ${line}`)]
    const child = new OwnProcess({ name: line, command, env, directory, isSupervised: false })
    running.push(child)
    await eventually(
      line,
      patienceMs,
      () => !child.isRunning || awaited.test(child.output) || assert.fail(child.output),
    )
    assert.ok(child.isRunning, child.output)
  }

  let printedTime = ''
  for (const line of commands) {
    const [, given, shown] = /^(?:npm ci && )?(.*?)(?: +# (?:→ (.*)|.*))?$/.exec(line)!
    const command = given!.replace(time, printedTime)
    const [, expected = /^/] = Object.entries(outputs).find(([part]) => command.includes(part)) ?? []
    if (command.endsWith('npm start')) {
      await stopAll()
      await start(command.replace('npm start', `./roundhouse dev start --base-port ${port}`), /Ready/)
    } else if (command === 'node queue.mjs') await start(command, expected)
    else if (shown === undefined) assert.match(await run(command), expected)
    else {
      // As a reader would, it repeats a command that only reads until a line ends as shown.
      const ending = new RegExp(`${shown.replace(time, `(${time.source})`).replace(/\d+s\b/, '\\d+s')}$`, 'm')
      const found = await eventually(line, patienceMs, async () => {
        const output = await run(command)
        return ending.exec(output) ?? assert.fail(output)
      })
      assert.match(found.input, expected)
      printedTime = found[1] ?? printedTime
    }
    // A reader who sets up a cache also uses it.
    if (command.includes('database change 2')) await run(`redis-cli -p ${port} -n 2 SET page cached`)
  }
})
