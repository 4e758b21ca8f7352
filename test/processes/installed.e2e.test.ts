/** Tests the packages as users install them, from the files of a release or from a repository. */
import assert from 'node:assert/strict'
import { type ChildProcess, execFile, spawn, spawnSync } from 'node:child_process'
import { mkdirSync, readdirSync, readFileSync, statSync, writeFileSync } from 'node:fs'
import { join, resolve } from 'node:path'
import { after, before, describe, it } from 'node:test'
import { promisify } from 'node:util'
import * as entry from '../../src/client/entry.ts'
import { rdbOf } from '../core/commands/redis/real-redis.ts'
import { eventually } from '../support/cluster-harness.ts'
import { freePort, removeDirectory, temporaryDirectory } from '../support/cluster-node.ts'
import { isFull, scale } from '../support/scale.ts'

const root = resolve(import.meta.dirname, '../..')
const quiet = ['--prefer-offline', '--no-audit', '--no-fund', '--loglevel', 'error']
/** Time allowed for npm and the compiler on a busy machine. */
const installMsMax = scale(300_000, 1_200_000)

const directory = temporaryDirectory()
const started: ChildProcess[] = []
after(() => {
  for (const each of started) each.kill('SIGKILL')
  return removeDirectory(directory)
})

async function run(cwd: string, command: string, ...args: string[]): Promise<string> {
  const { stdout } = await promisify(execFile)(command, args, { cwd, env: plainEnv, timeout: installMsMax })
  return stdout
}

/** The environment of this process without the variables that npm and the test runner add. */
const plainEnv = Object.fromEntries(
  Object.entries(process.env).filter(
    ([name]) => !/^(npm_(?!config_)|NODE_(?!EXTRA_CA)|ROUNDHOUSE_|TEST_)/.test(name),
  ),
)

const own = JSON.parse(readFileSync(join(root, 'package.json'), 'utf8')) as Record<string, unknown>
const tarballOf = (name: string) => join(directory, `${name}-${own.version}.tgz`)

/**
 * Installs into an application locked to this repository's versions. They are in npm's cache, so no registry is needed.
 */
async function installPacked(app: string): Promise<void> {
  const tarball = tarballOf('roundhouse')
  const { packages } = JSON.parse(readFileSync(join(root, 'package-lock.json'), 'utf8')) as {
    packages: Record<string, { dev?: boolean }>
  }
  const others = Object.entries(packages).filter(([path, { dev }]) => path !== '' && dev !== true)
  const { version, dependencies, bin, engines } = own
  const about = { name: 'app', version: '1.0.0', dependencies: { roundhouse: `file:${tarball}` } }
  const installed = { version, resolved: `file:${tarball}`, dependencies, bin, engines }
  const lock = { ...about, lockfileVersion: 3, requires: true }
  const all = { '': about, 'node_modules/roundhouse': installed, ...Object.fromEntries(others) }
  writeFileSync(join(app, 'package.json'), JSON.stringify(about))
  writeFileSync(join(app, 'package-lock.json'), JSON.stringify({ ...lock, packages: all }))
  await run(app, 'npm', 'ci', ...quiet)
}

async function installFromGit(app: string): Promise<void> {
  writeFileSync(join(app, 'package.json'), '{"private": true}')
  await run(app, 'npm', 'install', ...quiet, `git+file://${root}`)
}

const program = `import { connect } from 'roundhouse'
const client = await connect(process.argv[2])
await client.set('by client', 'one')
console.log(String(await client.get('by client')), String(await client.get('by shell')))
await client.close()
`

/**
 * Starts a node, sets and gets a key through the CLI and the client, and stops the node by the PID that a script would
 * have. `more` runs while the node is up.
 */
async function tryIt(app: string, more?: (address: string) => Promise<void>): Promise<void> {
  const port = await freePort()
  const address = `127.0.0.1:${port}`
  const flags = ['--node-id', 'n1', '--host', '127.0.0.1', '--port', String(port), '--shard-count', '4']
  const node = spawn('npx', ['roundhouse', 'serve', ...flags, '--bootstrap'], { cwd: app, env: plainEnv })
  started.push(node)
  let output = ''
  let hasClosed = false
  for (const stream of [node.stdout, node.stderr]) {
    stream.on('data', chunk => {
      output += chunk
    })
  }
  node.on('close', () => {
    hasClosed = true
  })
  const ready = () => /"address":"([^"]+)","msg":"ready"/.exec(output)?.[1]
  await eventually('the node is ready', 60_000, () => ready() !== undefined || hasClosed)
  assert.equal(ready(), address, output)

  const shell = (...args: string[]) => run(app, 'node_modules/.bin/roundhouse', ...args, '--node', address)
  assert.equal(await shell('set', 'by shell', 'two'), 'OK\n')
  assert.equal(await shell('get', 'by shell'), 'two\n')
  writeFileSync(join(app, 'commands.txt'), 'GET "by shell"\n')
  const piped = `node_modules/.bin/roundhouse < commands.txt`
  assert.equal(await run(app, 'env', `ROUNDHOUSE_NODE=${address}`, 'sh', '-c', piped), 'two\n')
  writeFileSync(join(app, 'program.mjs'), program)
  assert.equal(await run(app, process.execPath, 'program.mjs', address), 'one two\n')
  await more?.(address)

  node.kill('SIGTERM')
  // The node holds these pipes as long as it runs.
  await eventually('the node has ended too', 30_000, () => hasClosed)
  assert.match(output, /"msg":"stopped"/)
}

/** Uses the parts of the client that depend on a bundled library: gRPC, xxHash, and the CSV and JSON parsers. */
const clientProgram = `const client = await all.connect(process.argv[2])
const name = process.argv[3]
await client.streams.create(name, { partitions: 2 })
await client.produce(name, [{ key: 'k', value: 'v' }])
const csv = await client.geo.import(name, 'id,lat,lon\\na,1,2\\n')
const json = await client.geo.import(name, '[{"id":"b","lat":1,"lon":2}]')
const error = await client.incr('by shell').catch(error => error)
console.log(await client.get('by shell'), csv.objects, json.objects, error instanceof all.CallError)
const exported = Object.keys(all).filter(key => !/^(default|module.exports)$/.test(key)).sort()
console.log(exported.join(), exported.filter(key => all[key].name !== key).length, 'renamed')
await client.close()`

const typedProgram = `import { type Client, connect } from 'roundhouse-client'
export async function main(): Promise<string | null> {
  const client: Client = await connect()
  // @ts-expect-error
  await client.get()
  return await client.get('k')
}`

async function tryClientPackage(app: string, address: string): Promise<void> {
  writeFileSync(join(app, 'package.json'), '{"private": true}')
  await run(app, 'npm', 'install', ...quiet, '--offline', tarballOf('roundhouse-client'))
  const { packages } = JSON.parse(readFileSync(join(app, 'package-lock.json'), 'utf8'))
  assert.deepEqual(Object.keys(packages), ['', 'node_modules/roundhouse-client'])
  assert.equal(packages['node_modules/roundhouse-client'].hasInstallScript, undefined)
  const files = readdirSync(join(app, 'node_modules'), { recursive: true, encoding: 'utf8' })
  assert.equal(files.filter(name => name.endsWith('.node')).length, 0)
  assert.ok(files.reduce((sum, name) => sum + statSync(join(app, 'node_modules', name)).size, 0) < 3e6)

  writeFileSync(join(app, 'main.mjs'), `import * as all from 'roundhouse-client'\n${clientProgram}`)
  writeFileSync(
    join(app, 'main.cjs'),
    `const all = require('roundhouse-client');\n(async () => {${clientProgram}})()`,
  )
  for (const kind of ['mjs', 'cjs']) {
    const printed = await run(app, process.execPath, `main.${kind}`, address, kind)
    assert.equal(printed, `two 1 1 true\n${Object.keys(entry).sort().join()} 0 renamed\n`)
  }

  const sources = ['typed.mts', 'typed.cts']
  for (const name of sources) writeFileSync(join(app, name), typedProgram)
  const types = ['--types', 'node', '--typeRoots', join(root, 'node_modules/@types'), '--lib', 'es2023']
  const flags = ['--noEmit', '--strict', '--module', 'node16', '--singleThreaded', ...types]
  await run(app, join(root, 'node_modules/.bin/tsc'), ...flags, ...sources).catch(({ stdout }) =>
    assert.fail(stdout),
  )
}

describe('the installed packages', () => {
  before(() => run(root, process.execPath, 'scripts/release.mjs', 'packages', '--out', directory))

  const appOf = (name: string) => {
    mkdirSync(join(directory, name))
    return join(directory, name)
  }

  it('run a node, serve the CLI, both clients and the web UI, import an RDB file, and exit with npx', async t => {
    const app = appOf('packed')
    await installPacked(app)
    await tryIt(app, async address => {
      const shell = (...args: string[]) =>
        run(app, 'node_modules/.bin/roundhouse', ...args, '--node', address)
      assert.match(await shell('status'), new RegExp(`^n1 .* ${own.version}$`, 'm'))
      const page = await (await fetch(`http://${address}/`, { headers: { accept: 'text/html' } })).text()
      assert.match(page, /\/page\/files\/main-\w+\.js/)
      await tryClientPackage(appOf('client'), address)

      if (spawnSync('redis-server', ['--version']).status !== 0)
        return t.skip('redis-server is not installed')
      writeFileSync(join(app, 'dump.rdb'), await rdbOf([['SET', 'from redis', 'three']]))
      assert.equal(await shell('import', 'dump.rdb'), 'imported: 1 key\n')
    })
    const upgrading = readFileSync(join(app, 'node_modules/roundhouse/docs/operations/upgrading.md'), 'utf8')
    assert.ok(upgrading.includes(`\n| ${own.version} |`))
  })

  it('also work when installed from a repository', { skip: !isFull && 'npm run test:full' }, async () => {
    const app = appOf('from-git')
    await installFromGit(app)
    await tryIt(app)
  })
})
