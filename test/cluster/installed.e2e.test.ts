/** Tests the package as users install it, from the registry or from a repository. */
import assert from 'node:assert/strict'
import { type ChildProcess, execFile, spawn } from 'node:child_process'
import { cpSync, mkdirSync, readFileSync, writeFileSync } from 'node:fs'
import { join, resolve } from 'node:path'
import { after, describe, it } from 'node:test'
import { promisify } from 'node:util'
import { eventually } from '../lib/cluster-harness.ts'
import { freePort, removeDirectory, temporaryDirectory } from '../lib/cluster-node.ts'
import { isFull, scale } from '../lib/scale.ts'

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
  Object.entries(process.env).filter(([name]) => !/^(npm_(?!config_)|NODE_|ROUNDHOUSE_|TEST_)/.test(name)),
)

interface Package {
  readonly files: readonly string[]
  readonly version: string
  readonly [field: string]: unknown
}

/**
 * Builds the tarball that `npm publish` would upload. It compiles into a separate directory, so a dist in use is
 * unaffected.
 */
async function pack(): Promise<{ readonly tarball: string; readonly own: Package }> {
  const folder = join(directory, 'package')
  const own = JSON.parse(readFileSync(join(root, 'package.json'), 'utf8')) as Package
  for (const name of ['package.json', 'README.md', ...own.files])
    if (!/dist/.test(name)) cpSync(join(root, name), join(folder, name), { recursive: true })
  const output = ['--outDir', join(folder, 'dist'), '--tsBuildInfoFile', join(directory, 'build')]
  const compiler = join(root, 'node_modules/typescript/bin/tsc')
  const how = ['-p', 'tsconfig.build.json', '--declaration', '--singleThreaded']
  await run(root, process.execPath, compiler, ...how, ...output)
  await run(folder, 'npm', 'pack', '--ignore-scripts', '--pack-destination', directory, '--loglevel', 'error')
  return { tarball: join(directory, `roundhouse-${own.version}.tgz`), own }
}

/**
 * Installs into an application locked to this repository's versions. They are in npm's cache, so no registry is needed.
 */
async function installPacked(app: string): Promise<void> {
  const { tarball, own } = await pack()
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
 * have.
 */
async function tryIt(app: string): Promise<void> {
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

  node.kill('SIGTERM')
  // The node holds these pipes as long as it runs.
  await eventually('the node has ended too', 30_000, () => hasClosed)
  assert.match(output, /"msg":"stopped"/)
}

describe('the installed package', () => {
  const appOf = (name: string) => {
    mkdirSync(join(directory, name))
    return join(directory, name)
  }

  it('runs a node, serves the CLI and the client, and exits with npx', async () => {
    const app = appOf('packed')
    await installPacked(app)
    await tryIt(app)
  })

  it('also works when installed from a repository', { skip: !isFull && 'npm run test:full' }, async () => {
    const app = appOf('from-git')
    await installFromGit(app)
    await tryIt(app)
  })
})
