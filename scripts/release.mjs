/** Builds and publishes a release. The release workflow runs all steps, and CI runs all but `publish`. */
import { execFileSync } from 'node:child_process'
import { createHash } from 'node:crypto'
import { cpSync, mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join, resolve } from 'node:path'
import { parseArgs } from 'node:util'
import { parse } from 'yaml'
import { buildClient } from './build-client.mjs'

const usage = `usage: node scripts/release.mjs STEP... [--tag vVERSION] [--out DIRECTORY] [--image NAME]

  packages   packs roundhouse and roundhouse-client
  chart      packs the Helm chart (needs helm)
  image      builds the image for amd64 and arm64 without pushing it (needs docker buildx)
  publish    pushes the image, and creates the GitHub release from the packed files (needs gh, --tag and --image)

  --tag      fails unless the packages and the chart have this version
  --out      the directory for the packed files (default: release)
  --image    the name of the image, without a tag (default: roundhouse)`

const root = resolve(import.meta.dirname, '..')
const chartFolder = join(root, 'deploy/helm/roundhouse')
const manifest = JSON.parse(readFileSync(join(root, 'package.json'), 'utf8'))
const { version, files } = manifest

const run = (program, args, cwd = root) => execFileSync(program, args, { cwd, stdio: 'inherit' })

/** Builds in a temporary directory, so that a `dist` that is stale or in use does not matter. */
async function packages({ out }) {
  const work = mkdtempSync(join(tmpdir(), 'roundhouse-release-'))
  process.on('exit', () => rmSync(work, { recursive: true, force: true }))
  const [server, client] = [join(work, 'server'), join(work, 'client')]
  const dist = join(server, 'dist')
  for (const name of ['README.md', 'LICENSE', ...files])
    if (!/^!?dist\b/.test(name)) cpSync(join(root, name), join(server, name), { recursive: true })
  // The scripts need the source, which the package does not have.
  const installable = { ...manifest, scripts: undefined, devDependencies: undefined }
  writeFileSync(join(server, 'package.json'), `${JSON.stringify(installable, null, 2)}\n`)
  run(process.execPath, ['scripts/write-image.mjs'])
  const compiler = ['node_modules/typescript/bin/tsc', '-p', 'tsconfig.build.json', '--declaration']
  const output = ['--outDir', dist, '--tsBuildInfoFile', join(work, 'build'), '--singleThreaded']
  run(process.execPath, [...compiler, ...output])
  run(process.execPath, ['scripts/bundle-program.mjs', dist])
  run(process.execPath, ['scripts/build-web-ui.mjs', join(dist, 'web')])
  await buildClient(dist, client)
  mkdirSync(out, { recursive: true })
  run('npm', ['pack', server, client, '--loglevel', 'error'], out)
}

/** Helm would give the chart the same file name as npm gives the package. */
function chart({ out }) {
  const work = mkdtempSync(join(tmpdir(), 'roundhouse-chart-'))
  process.on('exit', () => rmSync(work, { recursive: true, force: true }))
  run('helm', ['package', chartFolder, '--destination', work])
  cpSync(join(work, `roundhouse-${version}.tgz`), join(out, `roundhouse-chart-${version}.tgz`))
}

function image({ image: name = 'roundhouse' }, ...flags) {
  const tag = `${name.toLowerCase()}:${version}`
  const label = `org.opencontainers.image.version=${version}`
  const platforms = 'linux/amd64,linux/arm64'
  run('docker', ['buildx', 'build', '--platform', platforms, '--tag', tag, '--label', label, ...flags, '.'])
}

function publish(options) {
  const { out, tag } = options
  // The files are read first, so that nothing is published if one is missing.
  const names = ['roundhouse', 'roundhouse-client', 'roundhouse-chart'].map(name => `${name}-${version}.tgz`)
  const sumOf = name =>
    createHash('sha256')
      .update(readFileSync(join(out, name)))
      .digest('hex')
  writeFileSync(join(out, 'SHA256SUMS'), names.map(name => `${sumOf(name)}  ${name}\n`).join(''))
  image(options, '--push')
  const notes = `Image: \`${options.image.toLowerCase()}:${version}\`. Before you upgrade, read CHANGELOG.md.`
  const flags = ['--verify-tag', '--notes', notes, ...(version.includes('-') ? ['--prerelease'] : [])]
  run('gh', ['release', 'create', tag, ...flags, ...[...names, 'SHA256SUMS'].map(name => join(out, name))])
}

function fail(message) {
  console.error(message)
  process.exit(2)
}

const steps = { packages, chart, image, publish }
const text = { type: 'string' }
const { positionals, values } = parseArgs({
  allowPositionals: true,
  options: { tag: text, out: text, image: text, help: { type: 'boolean' } },
})
if (positionals.length === 0 || !positionals.every(step => Object.hasOwn(steps, step))) fail(usage)
if (positionals.includes('publish') && !(values.tag && values.image)) fail('publish needs --tag and --image')
if (values.tag !== undefined && values.tag !== `v${version}`)
  fail(`the tag is ${values.tag}, but package.json has version ${version}`)
const chartManifest = parse(readFileSync(join(chartFolder, 'Chart.yaml'), 'utf8'))
if (chartManifest.version !== version || chartManifest.appVersion !== version)
  fail(`Chart.yaml must have ${version} as its version and appVersion, like package.json`)
for (const step of positionals) await steps[step]({ ...values, out: resolve(values.out ?? 'release') })
