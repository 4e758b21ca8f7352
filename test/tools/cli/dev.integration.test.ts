import assert from 'node:assert/strict'
import { existsSync, mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { createServer } from 'node:net'
import { tmpdir } from 'node:os'
import { join, resolve } from 'node:path'
import { after, afterEach, describe, it } from 'node:test'
import { pause } from '../../../src/base/lib/clock.ts'
import { runCli } from '../../../src/tools/cli/core/cli.ts'
import { colorsFor } from '../../../src/tools/cli/core/colors.ts'
import { devAddNodeSubcommand } from '../../../src/tools/cli/dev/add-node.ts'
import { DevCluster } from '../../../src/tools/cli/dev/cluster.ts'
import { shortOf } from '../../../src/tools/cli/dev/echo.ts'
import { socketPath } from '../../../src/tools/cli/dev/socket.ts'
import { devStartSubcommand } from '../../../src/tools/cli/dev/start.ts'
import { LogFile } from '../../../src/tools/cli/server/log-file.ts'
import { basePort } from '../../support/base-port.ts'
import { programArguments } from '../../support/program.ts'
import { type FakeShell, fakeNode, fakeShell } from './fake-cluster.ts'

const program = [process.execPath, ...programArguments(resolve(import.meta.dirname, 'fake-node-program.ts'))]
const root = mkdtempSync(join(tmpdir(), 'roundhouse-dev-'))
/** Deadline for one step. A node starts within 2 s, but a busy machine may need many times that. */
const deadlineMs = 30_000
/** A test that failed half-way must not leave a process running. */
const running: { shell: FakeShell; ended: Promise<number> }[] = []
afterEach(async () => {
  for (const { shell } of running) shell.controller.abort()
  await Promise.all(running.splice(0).map(({ ended }) => ended))
})
after(() => rmSync(root, { recursive: true }))
let folders = 0
const folder = () => {
  folders += 1
  const path = join(root, `data${folders}`)
  mkdirSync(path)
  return path
}

function run(...args: string[]): { shell: FakeShell; ended: Promise<number> } {
  const shell = { ...fakeShell({ PATH: process.env.PATH! }), program }
  const started = {
    shell,
    ended: runCli(['dev', ...args], shell, [devStartSubcommand, devAddNodeSubcommand]),
  }
  running.push(started)
  return started
}

async function until(description: string, isTrue: () => boolean): Promise<void> {
  const deadline = Date.now() + deadlineMs
  while (!isTrue()) {
    if (Date.now() > deadline) assert.fail(`not within ${deadlineMs} ms: ${description}`)
    await new Promise(wait => setTimeout(wait, 20))
  }
}

/** Returns the exit code. A subcommand that does not exit fails its test, and `afterEach` stops it. */
async function endOf({ ended }: { readonly ended: Promise<number> }): Promise<number> {
  const abort = new AbortController()
  const late = pause(deadlineMs, abort.signal).then(() => assert.fail(`no end within ${deadlineMs} ms`))
  try {
    return await Promise.race([ended, late])
  } finally {
    late.catch(() => {})
    abort.abort()
  }
}

const argumentsOf = (data: string, node: string): string[] =>
  JSON.parse(readFileSync(join(data, node, 'arguments'), 'utf8'))

describe('a development cluster', () => {
  it('starts, grows, survives a killed node, lets one leave, stops, and starts again with all of its nodes', async () => {
    const data = folder()
    const base = String(await basePort())
    const port = (index: number) => String(Number(base) + index)
    const first = run('start', '--data', data, '--base-port', base, '--nodes', '2')
    await until('the table', () => first.shell.stdout.text().includes('Ctrl-C stops'))
    const text = first.shell.stdout.text()
    assert.match(text, new RegExp(`node1 +127.0.0.1:${port(0)} .*alive`))
    assert.match(
      text,
      / {2}roundhouse set greeting hello --node 127\.0\.0\.1:\d+\n.*get greeting.*\n.*dev add-node --data/,
    )
    // The piped output may arrive after the response to the status call.
    await until('the warning', () => first.shell.stdout.text().includes('node1 warn slow sync\n'))
    assert.doesNotMatch(first.shell.stdout.text(), /quiet event/)
    assert.match(readFileSync(join(data, 'node1.log'), 'utf8'), /quiet event/)
    assert.ok(argumentsOf(data, 'node1').includes('--bootstrap'))
    assert.ok(!argumentsOf(data, 'node1').includes('--seed'))
    // These variables are set but empty, so that per-node settings cannot come from .env or a file.
    const env = JSON.parse(readFileSync(join(data, 'node2', 'environment'), 'utf8'))
    assert.deepEqual([env.BOOTSTRAP, env.CONFIG_FILE, env.CLUSTER_DNS, env.SEED], ['', '', '', ''])
    assert.deepEqual(argumentsOf(data, 'node2').slice(-2), ['--seed', `127.0.0.1:${port(0)}`])

    const second = run('start', '--data', data, '--base-port', base)
    assert.equal(await endOf(second), 1)
    assert.match(
      second.shell.stderr.text(),
      new RegExp(`process ${process.pid} is already running a cluster`),
    )

    const added = run('add-node', '--data', data, '-o', 'json')
    assert.equal(await endOf(added), 0)
    assert.deepEqual(JSON.parse(added.shell.stdout.text()), {
      node_id: 'node3',
      address: `127.0.0.1:${port(2)}`,
    })

    process.kill(pidOf(data, 'node2'), 'SIGKILL')
    await until('the report', () => first.shell.stdout.text().includes('node2 was killed by SIGKILL'))
    assert.match(
      first.shell.stdout.text(),
      new RegExp(
        `the other nodes keep running[^\\n]*\\n +roundhouse serve --node-id node2 .*--port ${port(1)} .*--seed 127`,
      ),
    )

    const manual = await fakeNode({}, Number(port(1)))
    await until('the return', () =>
      first.shell.stdout.text().includes(`node2 is back at 127.0.0.1:${port(1)}`),
    )

    writeFileSync(join(data, 'node3', 'leave'), '')
    await until('the farewell', () => first.shell.stdout.text().includes('node3 has left the cluster'))
    assert.ok(existsSync(join(data, 'node3.left')))

    first.shell.controller.abort()
    assert.equal(await endOf(first), 0)
    assert.match(first.shell.stdout.text(), /still running \(started manually\): node2/)
    manual.close()
    assert.ok(!existsSync(join(data, 'node1', 'address')))
    assert.ok(!existsSync(socketPath(data)))

    // A supervisor that was killed leaves its socket file behind.
    writeFileSync(socketPath(data), '')
    const again = run('start', '--data', data, '--base-port', base)
    await until('the second table', () => again.shell.stdout.text().includes('Ctrl-C stops'))
    assert.match(again.shell.stdout.text(), /starting 2 nodes/)
    assert.ok(argumentsOf(data, 'node1').includes('--seed'))
    const grown = run('add-node', '--data', data)
    assert.equal(await endOf(grown), 0)
    const reach = `rebalance --watch --node 127.0.0.1:${base}"`
    assert.match(grown.shell.stdout.text(), /node4 joined/)
    assert.ok(grown.shell.stdout.text().includes(reach))
    again.shell.controller.abort()
    assert.equal(await endOf(again), 0)
  })

  it('starts nothing if .env has an incomplete TLS configuration', async () => {
    const directory = folder()
    writeFileSync(join(directory, '.env'), 'TLS_CERT_PATH=app.crt\nTLS_KEY_PATH=app.key\n')
    const shell = { ...fakeShell(), directory }
    assert.equal(await runCli(['dev', 'start', '--data', folder()], shell, [devStartSubcommand]), 2)
    assert.match(shell.stderr.text(), /TLS_CERT_PATH or TLS_KEY_PATH is set without TLS_CA_PATH/)
  })

  it('starts nothing if a port is in use, and names the port', async () => {
    const data = folder()
    const base = await basePort()
    const other = createServer().listen(base + 1, '127.0.0.1')
    await new Promise(done => other.once('listening', done))
    const { shell, ended } = run('start', '--data', data, '--base-port', String(base))
    const code = await endOf({ ended })
    other.close()
    assert.equal(code, 1)
    assert.match(
      shell.stderr.text(),
      new RegExp(`127.0.0.1:${base + 1} is in use .*npm start -- --base-port \\d+`),
    )
    assert.ok(!existsSync(join(data, 'node1')))
  })

  it('exits with 1 when all nodes have exited, and shows their output', async () => {
    const data = folder()
    mkdirSync(join(data, 'node1'))
    writeFileSync(join(data, 'node1', 'broken'), '')
    const { shell, ended } = run('start', '--data', data, '--base-port', String(await basePort()))
    assert.equal(await endOf({ ended }), 1)
    assert.match(
      shell.stdout.text(),
      /node1 TypeError: broken on purpose[\s\S]*node1 exited with status 3 \(log: .*node1\.log\)/,
    )
  })

  it('kills a node that does not stop, and says so', async () => {
    const data = folder()
    mkdirSync(join(data, 'node1'))
    writeFileSync(join(data, 'node1', 'stubborn'), '')
    const shell = fakeShell()
    const cluster = new DevCluster({
      dataDir: data,
      basePort: await basePort(),
      program,
      env: process.env,
      output: shell.stdout,
      stopMsMax: 50,
    })
    await cluster.start(1)
    try {
      assert.notEqual(await cluster.ready(AbortSignal.timeout(deadlineMs), () => {}), null)
    } finally {
      assert.equal(await cluster.stop(), false)
    }
    assert.match(shell.stdout.text(), /node1 did not stop in time and was killed/)
  })

  it('must be running for add-node to succeed', async () => {
    const { shell, ended } = run('add-node', '--data', folder())
    assert.equal(await endOf({ ended }), 75)
    assert.match(shell.stderr.text(), /"npm start" is not running on that directory/)
  })

  it('checks its options', async () => {
    const { shell, ended } = run('start', '--nodes', '0', '--base-port', 'x')
    assert.equal(await endOf({ ended }), 2)
    assert.match(shell.stderr.text(), /--base-port: "x"[\s\S]*--nodes: "0"/)
  })
})

describe("a node's line in the terminal", () => {
  const short = (record: unknown) => shortOf(colorsFor({ isTerminal: false }, {}), JSON.stringify(record))

  it('shows the fields of a warning and the message of an error', () => {
    const own = { time: '2026-01-01T00:00:00Z', node: 'node1' }
    assert.equal(
      short({ level: 'warn', ...own, member: 'node2', from: 'alive', to: 'suspect', msg: 'member state' }),
      'warn member state member=node2 from=alive to=suspect',
    )
    assert.equal(
      short({
        level: 'error',
        ...own,
        msg: 'failed',
        error: { message: 'no luck', stack: 'x' },
        why: 'a b',
        n: 3,
      }),
      'error failed error="no luck" why="a b" n=3',
    )
  })

  it('is omitted for routine events, and unchanged if it is not a log line', () => {
    assert.equal(short({ level: 'info', msg: 'quiet' }), null)
    assert.equal(shortOf(colorsFor({ isTerminal: false }, {}), 'TypeError: x'), 'TypeError: x')
  })
})

describe('a log file', () => {
  it('rotates at its size limit and keeps one old file', async () => {
    const path = join(folder(), 'node1.log')
    for (const text of ['12345678', 'abc', 'defgh', 'x']) {
      const log = new LogFile(path, 10)
      log.writeLine(text)
      await log.close()
    }
    assert.deepEqual([readFileSync(`${path}.1`, 'utf8'), readFileSync(path, 'utf8')], ['abc\ndefgh\n', 'x\n'])
  })

  it('only loses its lines if it cannot be opened or written', async () => {
    const path = folder()
    const log = new LogFile(path)
    log.writeLine('lost')
    await log.close()
  })
})

function pidOf(data: string, node: string): number {
  return Number(readFileSync(join(data, node, 'pid'), 'utf8'))
}
