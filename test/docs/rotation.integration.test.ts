/** Runs the recipes under "Rotating credentials" in docs/operations/security.md verbatim, against one cluster under load. */
import assert from 'node:assert/strict'
import { execFile } from 'node:child_process'
import { copyFileSync, mkdirSync, readFileSync, writeFileSync } from 'node:fs'
import { get } from 'node:https'
import { join, resolve } from 'node:path'
import { after, before, describe, it } from 'node:test'
import { setTimeout as pause } from 'node:timers/promises'
import { promisify } from 'node:util'
import { Redis } from 'ioredis'
import { watchLimits } from '../../src/base/net/tls/certificate-watch.ts'
import { connect } from '../../src/client/entry.ts'
import { readSettings } from '../../src/server/config/settings.ts'
import type { RunningNode } from '../../src/server/ports.ts'
import { startNode } from '../../src/server/start-node.ts'
import { healthSubcommand } from '../../src/tools/cli/cluster/health.ts'
import { runCli } from '../../src/tools/cli/core/cli.ts'
import { lineFor } from '../../src/tools/cli/server/user-add.ts'
import { revokedGraceMs } from '../../src/wire/shared/revocations.ts'
import { certsProgram, emptyDirectory } from '../base/net/tls/certificates.ts'
import { type LogLine, memoryLogger } from '../base/net/tls/tls-server.ts'
import { freePort } from '../support/cluster-node.ts'
import { programPath } from '../support/cluster-program.ts'
import { fakeShell } from '../tools/cli/fake-cluster.ts'
import { until } from '../wire/grpc/harness.ts'

Object.assign(watchLimits, { pollMs: 50 })
const page = readFileSync(resolve(import.meta.dirname, '../../docs/operations/security.md'), 'utf8')

function stepsOf(heading: string): string[] {
  const section = page.split(/^### /m).find(each => each.startsWith(`${heading}\n`))!
  return /^```sh\n([\s\S]*?)^```$/m.exec(section)![1]!.split(/^(?=# \d\.)/m)
}

describe('the rotations in docs/operations/security.md', () => {
  const directory = emptyDirectory()
  const file = (name: string) => join(directory, name)
  const tlsOf = (name: string) => ({
    ca: file('certs/ca.crt'),
    cert: file(`certs/${name}.crt`),
    key: file(`certs/${name}.key`),
  })
  const nodes: { port: number; log: LogLine[]; running: RunningNode }[] = []
  const addresses = () => nodes.map(({ port }) => `127.0.0.1:${port}`)

  function adminEnv() {
    const { ca, cert, key } = tlsOf('admin')
    return { ROUNDHOUSE_NODE: addresses()[0] ?? '', TLS_CA_PATH: ca, TLS_CERT_PATH: cert, TLS_KEY_PATH: key }
  }

  async function run(script: string): Promise<string> {
    const env = { ...process.env, ...adminEnv() }
    const text = script.replaceAll(/(?<=^|\| )roundhouse(?= )/gm, `${process.execPath} ${programPath()}`)
    return (await promisify(execFile)('bash', ['-ec', text], { cwd: directory, env })).stdout
  }

  /** Runs a step, and waits until the nodes have logged the reload. */
  async function apply(step: string, what: string, at = nodes): Promise<void> {
    const counts = () =>
      at.map(({ log }) => log.filter(({ message }) => message === `${what} reloaded`).length)
    const before = counts()
    await run(step)
    await until(`${what} are reloaded`, () => counts().every((count, i) => count > before[i]!))
  }

  async function start(index: number, port: number, secretFile = 'secure/peer-secret'): Promise<void> {
    const id = `node${index + 1}`
    const { ca, cert, key } = tlsOf(id)
    const flags = {
      'node-id': id,
      host: '127.0.0.1',
      port: `${port}`,
      'data-dir': file(id),
      ...(index === 0 ? { bootstrap: 'true' } : { seed: addresses()[0]! }),
      'shard-count': '2',
      'heartbeat-interval': '200ms',
      'journal-budget': '64MiB',
      'tls-ca-path': ca,
      'tls-cert-path': cert,
      'tls-key-path': key,
      'users-file': file('secure/users'),
      'peer-secret-file': file(secretFile),
    }
    const log: LogLine[] = []
    const running = await startNode(readSettings(flags, {}), memoryLogger(log), new AbortController().signal)
    nodes[index] = { port, log, running }
    await until(`${id} has started`, () => log.some(({ message }) => message === 'ready'))
  }

  const readiness = (index: number) =>
    new Promise<number>((resolve, reject) => {
      const options = { ca: readFileSync(file('certs/ca.crt')), agent: false }
      get(`https://${addresses()[index]}/readyz`, options, response =>
        resolve(response.resume().statusCode!),
      ).on('error', reject)
    })

  /** Increments a counter without pause, and returns a function that stops and checks that each call counted once. */
  function load(increment: () => Promise<number>, close: () => unknown): () => Promise<void> {
    let isStopping = false
    const running = (async () => {
      for (let last = await increment(); !isStopping; await pause(25)) assert.equal(await increment(), ++last)
    })()
    running.catch(() => {})
    return () => {
      isStopping = true
      return running.finally(close)
    }
  }

  /** An instance of an application that logs in with a password and never reconnects or retries. */
  function redisInstance(password: string, index: number): () => Promise<void> {
    const tls = { ca: readFileSync(file('certs/ca.crt')) }
    const redis = new Redis(nodes[index]!.port, '127.0.0.1', {
      username: 'app',
      password,
      tls,
      retryStrategy: () => null,
    })
    return load(
      () => redis.incr(`${password} ${index}`),
      () => redis.disconnect(),
    )
  }

  before(async () => {
    copyFileSync(certsProgram, file('certs.sh'))
    mkdirSync(file('secure'))
    writeFileSync(file('secure/users'), lineFor('app', 'old password'))
    writeFileSync(file('secure/peer-secret'), 'the first secret of the nodes')
    await run('./certs.sh node1 node2 node3 client:app admin:admin')
    for (const index of [0, 1, 2]) await start(index, await freePort())
    assert.equal(
      await runCli(['health', '--wait', '--nodes', '3'], fakeShell(adminEnv()), [healthSubcommand]),
      0,
    )
  })
  after(() => Promise.all(nodes.map(({ running }) => running.stop())))

  it('fail no call', async t => {
    const client = await connect({ addresses: addresses(), tls: tlsOf('app') })
    const stops = ['a', 'b'].map(key =>
      load(
        async () => Number(await client.incr(key)),
        () => {},
      ),
    )
    const oldInstances = [0, 1, 2].map(index => redisInstance('old password', index))
    t.after(async () => {
      await Promise.allSettled([...stops, ...oldInstances].map(stop => stop()))
      await client.close()
    })
    const secret = async () => {
      for (const step of stepsOf('The peer secret')) await apply(step, 'peer secrets')
    }
    const password = async () => {
      const [add, list, discard] = stepsOf('A password') as [string, string, string]
      await apply(add, 'users and rules')
      assert.match(
        await run(list),
        /^app +old +\S{8} +3 +20\S+ +node1,node2,node3\napp +current +\S{8} +0 +never /m,
      )
      stops.push(...[0, 1, 2].map(index => redisInstance('new password', index)))
      await Promise.all(oldInstances.map(stop => stop()))
      await until('the old one is unused', async () =>
        /^app +old +\S{8} +0 .*\napp +current +\S{8} +3 /m.test(await run(list)),
      )
      await apply(discard, 'users and rules')
    }
    const certificates = async () => {
      await apply(stepsOf("A node's certificate").join(''), 'certificates', nodes.slice(0, 1))
      await run(stepsOf("A client's certificate").join(''))
      // A Redis client that connects during a step would have to be restarted with the new CA file.
      await rotatingPassword
      for (const step of stepsOf('The CA')) await apply(step, 'certificates')
    }
    const rotatingPassword = password()
    await Promise.all([secret(), rotatingPassword, certificates()])
    // The load continues while the last connections with old credentials are closed and replaced.
    await pause(revokedGraceMs + 200)
    await Promise.all(stops.map(stop => stop()))
    assert.doesNotMatch(readFileSync(file('secure/peer-secret'), 'utf8'), /first secret/)
  })

  it('leave a node with the old secret unready, until its file has the new one too', async () => {
    writeFileSync(file('stale'), 'the first secret of the nodes\n')
    await nodes[2]!.running.stop()
    await start(2, nodes[2]!.port, 'stale')
    await until('its peers have rejected it', async () => (await readiness(2)) === 503)
    assert.deepEqual(await Promise.all([0, 1, 2].map(readiness)), [200, 200, 503])
    await apply('cat secure/peer-secret >> stale', 'peer secrets', nodes.slice(2))
    await until('it is ready', async () => (await readiness(2)) === 200)
    await redisInstance('new password', 2)()
  })
})
