/** Runs every example command in docs/guides/http.md and docs/operations/monitoring.md against a dedicated node. */
import assert from 'node:assert/strict'
import { type ChildProcess, execFile, spawn, spawnSync } from 'node:child_process'
import { readFileSync } from 'node:fs'
import { join, resolve } from 'node:path'
import { after, before, describe, it } from 'node:test'
import { startCluster } from '../../src/testing.ts'
import { freePort } from '../support/cluster-node.ts'
import { until } from '../wire/grpc/harness.ts'

const root = resolve(import.meta.dirname, '../..')
const skip = spawnSync('curl', ['--version']).status === 0 ? false : 'curl is missing'

/** `# → …` after a command gives its expected output. */
const linesOf = (page: string) =>
  [...readFileSync(join(root, page), 'utf8').matchAll(/^```sh(.*)\n([\s\S]*?)^```$/gm)].flatMap(
    ([, kind, block]) =>
      block!
        .trimEnd()
        .split('\n')
        .map(line => {
          const [, command = '', expected] = /^(.*?)(?: +# → (.*))?$/.exec(line)!
          return { command, expected, isFollowed: kind === ' follow' }
        }),
  )

describe('the pages about HTTP and metrics', { skip }, () => {
  let cluster: Awaited<ReturnType<typeof startCluster>>
  const running = new Set<ChildProcess>()
  /** Shell variables that commands set for later commands. */
  const variables: Record<string, string> = {}
  let httpPort: number
  before(async () => {
    httpPort = await freePort()
    cluster = await startCluster({ nodes: 1, settings: { http_port: String(httpPort) } })
  })
  after(async () => {
    for (const each of running) each.kill()
    await cluster.stop()
  })

  it('have examples that print the documented output', async () => {
    const here = (command: string) => command.replaceAll(/127\.0\.0\.1:808[123]/g, cluster.addresses[0]!)
    const lines = [...linesOf('docs/guides/http.md'), ...linesOf('docs/operations/monitoring.md')]
    assert.ok(lines.length > 20)
    for (const { command, expected, isFollowed } of lines) {
      const [, name, value] = /^(\w+)=(.*)$/.exec(command) ?? []
      if (name !== undefined) variables[name] = (await run(`printf %s ${value}`)).stdout
      else if (isFollowed) await prints(here(command))
      else {
        const { code, stdout } = await run(here(command))
        assert.equal(code, 0, command)
        assert.doesNotMatch(stdout, /^\{"error"/, command)
        if (expected !== undefined) assert.equal(stdout.trimEnd(), expected, command)
      }
    }
  })

  it('correctly state that --http-port serves only HTTP/1.1', async () => {
    const livez = `http://127.0.0.1:${httpPort}/livez`
    assert.deepEqual(await run(`curl -s ${livez}`), { code: 0, stdout: 'ok\n' })
    assert.notEqual((await run(`curl -s --http2-prior-knowledge ${livez}`)).code, 0)
  })

  const run = (command: string) =>
    new Promise<{ code: number | null; stdout: string }>(done => {
      const env = { ...process.env, ...variables }
      const options = { cwd: root, env, timeout: 20_000, maxBuffer: 2 ** 26 }
      const child = execFile('sh', ['-c', command], options, (_, stdout) =>
        done({ code: child.exitCode, stdout }),
      )
    })

  /** Checks the output of a command that runs until it is stopped. */
  async function prints(command: string): Promise<void> {
    const child = spawn('sh', ['-c', `exec ${command}`], { cwd: root, stdio: ['ignore', 'pipe', 'ignore'] })
    running.add(child)
    let seen = ''
    child.stdout.on('data', data => {
      seen += data
    })
    await until(command, () => /^id: \d+:\d+/m.test(seen))
    child.kill()
  }
})
