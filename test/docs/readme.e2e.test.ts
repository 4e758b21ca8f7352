/** Runs the README's undo of a FLUSHALL, line by line, in an empty directory. */
import assert from 'node:assert/strict'
import { execFile } from 'node:child_process'
import { readFileSync } from 'node:fs'
import { join, resolve } from 'node:path'
import { it } from 'node:test'
import { promisify } from 'node:util'
import {
  OwnProcess,
  ownPort,
  removeDirectory,
  temporaryDirectory,
} from '../../src/tools/bench/own-process.ts'
import { programPath } from '../support/cluster-program.ts'
import { until } from '../wire/grpc/harness.ts'

const readme = readFileSync(join(resolve(import.meta.dirname, '../..'), 'README.md'), 'utf8')
const section = /^## Undo a FLUSHALL\n[\s\S]*?^## /m.exec(readme)![0]
const [start, ...lines] = [...section.matchAll(/^```sh\n([\s\S]*?)\n```$/gm)].flatMap(([, text]) =>
  text!.split('\n'),
)
const time = /\d{4}-\d\d-\d\dT[\d:.]+Z/
const patienceMs = 60_000

it('undoes a FLUSHALL as the README shows', async t => {
  const [directory, port] = [temporaryDirectory(), await ownPort()]
  const [, variables] = /^((?:\w+=\S+ )+)npm start$/.exec(start!)!
  const env = { PATH: process.env.PATH ?? '', TMPDIR: directory }
  const settings = Object.fromEntries(
    variables!
      .trim()
      .split(' ')
      .map(each => each.split('=')),
  )
  // This is what `npm start` runs, with a smaller cluster on a free port.
  const cluster = new OwnProcess({
    name: 'npm start',
    command: [process.execPath, programPath(), 'dev', 'start', '--nodes', '1', '--base-port', `${port}`],
    env: { ...env, ...settings, SHARD_COUNT: '4' },
    directory,
    isSupervised: false,
  })
  t.after(async () => {
    await cluster.stop()
    removeDirectory(directory)
  })
  await until(
    'the cluster is ready',
    () => cluster.output.includes('Ready') || !cluster.isRunning,
    patienceMs,
  )
  assert.ok(cluster.isRunning, cluster.output)

  let printedTime = ''
  for (const line of lines) {
    const [, command, expected] = /^npx roundhouse (.*?)(?: +# → (.*))?$/.exec(line)!
    const words = command!.replace(time, printedTime).split(' ')
    const options = { cwd: directory, env: { ...env, ROUNDHOUSE_NODE: `127.0.0.1:${port}` } }
    const run = async () =>
      (await promisify(execFile)(process.execPath, [programPath(), ...words], options)).stdout
    if (expected === undefined) {
      await run()
      continue
    }
    // As a reader would, it repeats a command that only reads until a line ends as shown.
    const ending = new RegExp(
      `${expected.replace(time, `(${time.source})`).replace(/\d+s\b/, '\\d+s')}$`,
      'm',
    )
    let found: RegExpExecArray | null = null
    await until(
      line,
      async () => {
        found = ending.exec(await run())
        return found !== null
      },
      patienceMs,
    )
    printedTime = found?.[1] ?? printedTime
  }
  assert.match(lines.at(-1)!, /# → hello$/)
})
