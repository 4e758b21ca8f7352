import assert from 'node:assert/strict'
import { mkdtempSync, readdirSync, rmSync, writeFileSync } from 'node:fs'
import { connect } from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { describe, it } from 'node:test'
import { RoundhouseError } from '../../../../src/base/errors.ts'
import { deferred } from '../../../../src/base/lib/deferred.ts'
import { type LogFields, type RootLogger, silentLogger } from '../../../../src/base/lib/logger.ts'
import { systemRandom } from '../../../../src/base/lib/prng.ts'
import type { Settings } from '../../../../src/server/config/table.ts'
import type { RunningNode, StartNode } from '../../../../src/server/ports.ts'
import { openDataDirectory, setAside } from '../../../../src/storage/data-directory.ts'
import { runCli } from '../../../../src/tools/cli/core/cli.ts'
import { serveSubcommand } from '../../../../src/tools/cli/server/serve.ts'
import { freePort } from '../../../support/cluster-node.ts'
import { fakeShell } from '../fake-cluster.ts'

interface LogLine {
  readonly level: string
  readonly message: string
  readonly fields: LogFields | undefined
}

function recorder(lines: LogLine[]): RootLogger {
  const at = (level: string) => (message: string, fields?: LogFields) => {
    lines.push({ level, message, fields })
  }
  const logger = {
    debug: at('debug'),
    info: at('info'),
    warn: at('warn'),
    error: at('error'),
    flush: () => Promise.resolve(),
    flushNow: () => {},
  }
  return { ...logger, child: () => ({ ...logger, child: () => silentLogger }) }
}

function serve(startNode: StartNode, ...args: string[]) {
  const shell = fakeShell()
  const lines: LogLine[] = []
  const ended = runCli(['serve', '--node-id', 'n1', ...args], shell, [
    serveSubcommand(startNode, () => recorder(lines)),
  ])
  return { shell, lines, ended }
}

const never = new Promise<never>(() => {})

describe('serve', () => {
  it('passes the settings to the node, and exits with 0 after stopping it', async () => {
    let given: Settings | undefined
    const events: string[] = []
    const started = deferred<void>()
    const node: RunningNode = {
      stop: () => {
        events.push('stopped')
        return Promise.resolve()
      },
      finished: never,
    }
    const { shell, ended } = serve(
      settings => {
        given = settings
        queueMicrotask(() => started.resolve())
        return Promise.resolve(node)
      },
      ...['--host', '127.0.0.1', '--port', '9', '--seed', 'a:1', '--seed', 'b:2', '--bootstrap'],
    )
    await started.promise
    shell.controller.abort()
    assert.equal(await ended, 0)
    assert.deepEqual(events, ['stopped'])
    assert.deepEqual([given!.port, given!.seed, given!.bootstrap], [9, ['a:1', 'b:2'], true])
  })

  it("exits with 0 when the node has left, and with the node's code when it failed", async () => {
    for (const code of [0, 1]) {
      const node = { stop: () => Promise.resolve(), finished: Promise.resolve({ code }) }
      assert.equal(await serve(() => Promise.resolve(node)).ended, code)
    }
  })

  it('stays up with --after-leave stay when its node has left, alive and not ready', async () => {
    const node = { stop: () => Promise.resolve(), finished: Promise.resolve({ code: 0 }) }
    const port = await freePort()
    const { shell, ended } = serve(
      () => Promise.resolve(node),
      ...['--after-leave', 'stay', '--host', '127.0.0.1', '--port', `${port}`],
    )
    const call = async (path: string): Promise<[number, string]> => {
      const response = await fetch(`http://127.0.0.1:${port}${path}`).catch(() => null)
      return response === null ? await call(path) : [response.status, await response.text()]
    }
    assert.deepEqual(await call('/livez'), [200, 'ok\n'])
    const [status, reason] = await call('/readyz')
    assert.equal(status, 503)
    assert.match(reason, /it has left the cluster/)
    const others = {
      redis: '*1\r\n$4\r\nPING\r\n',
      kafka: '\0\0\0\x0a\0\x12\0\0\0\0\0\x01\0\0',
      grpc: 'PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n',
    }
    for (const [protocol, request] of Object.entries(others)) {
      const socket = connect(port, '127.0.0.1')
      socket.write(request)
      assert.deepEqual(await socket.toArray(), [], protocol)
    }
    shell.controller.abort()
    assert.equal(await ended, 0)
  })

  it('starts a fresh node in place of one that has left, and keeps the old files', async context => {
    const dir = mkdtempSync(join(tmpdir(), 'roundhouse-serve-'))
    context.after(() => rmSync(dir, { recursive: true }))
    const dataDir = join(dir, 'node')
    const found: boolean[] = []
    const startNode: StartNode = async ({ dataDir: path, nodeId }) => {
      const directory = await openDataDirectory({ path, nodeId, random: systemRandom })
      directory.close()
      found.push(directory.isNew)
      writeFileSync(join(path, `${found.length}`), '')
      const exit = found.length < 3 ? { code: 0, setAside: () => setAside(path) } : { code: 1 }
      return { stop: () => Promise.resolve(), finished: Promise.resolve(exit) }
    }
    assert.equal(await serve(startNode, '--after-leave', 'stay', '--data-dir', `${dataDir}/`).ended, 1)
    assert.deepEqual(found, [true, true, true])
    assert.deepEqual(readdirSync(join(dataDir, 'left')).sort(), ['2', 'node.json'])
    assert.deepEqual(readdirSync(dir), ['node'])
  })

  it('exits with 1 and one line that names the port in use, the data directory or another cause', async () => {
    const error = new RoundhouseError('PORT_IN_USE', { address: '0.0.0.0:8080' })
    const { ended, lines } = serve(() => Promise.reject(error))
    assert.equal(await ended, 1)
    assert.deepEqual(lines.at(-1), {
      level: 'error',
      message: error.message,
      fields: { code: 'PORT_IN_USE' },
    })
  })

  it('exits with 2 for invalid settings, before it starts a node', async () => {
    const { ended, shell } = serve(() => assert.fail('started'), '--port', '0', '--shard-cout', '1')
    assert.equal(await ended, 2)
    assert.match(
      shell.stderr.text(),
      /unknown option --shard-cout: did you mean --shard-count\?[\s\S]*--port: "0"/,
    )
  })

  it('stops a node that is still starting', async () => {
    const starting = deferred<RunningNode>()
    let stops = 0
    const { shell, ended } = serve(() => starting.promise)
    shell.controller.abort()
    starting.resolve({
      stop: () => {
        stops += 1
        return Promise.resolve()
      },
      finished: never,
    })
    assert.equal(await ended, 0)
    assert.equal(stops, 1)
  })

  it('does not wait for a stop that takes longer than 8 s', async context => {
    context.mock.timers.enable({ apis: ['setTimeout'] })
    const { shell, ended, lines } = serve(() => Promise.resolve({ stop: () => never, finished: never }))
    shell.controller.abort()
    while (!lines.some(line => line.message === 'stopping')) await Promise.resolve()
    await Promise.resolve()
    context.mock.timers.tick(8_000)
    assert.equal(await ended, 1)
  })
})
