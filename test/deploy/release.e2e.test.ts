/** Runs the steps of the release script that need no compiler. cluster/installed.e2e.test.ts runs the `packages` step. */
import assert from 'node:assert/strict'
import { execFileSync, spawnSync } from 'node:child_process'
import { existsSync, readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { it } from 'node:test'
import { programVersion } from '../../src/base/lib/version.ts'
import { removeDirectory, temporaryDirectory } from '../support/cluster-node.ts'

const skip = spawnSync('helm', ['version']).status !== 0 && 'helm is not installed'
const version = programVersion

it('the release script packs the chart, and publishes only a complete release of its tag', { skip }, t => {
  const out = temporaryDirectory()
  t.after(() => removeDirectory(out))
  // These stand-ins record their arguments, so nothing is built or published.
  const calls = join(out, 'calls')
  for (const program of ['docker', 'gh'])
    writeFileSync(join(out, program), `#!/bin/sh\necho ${program} "$@" >> '${calls}'\n`, { mode: 0o755 })
  const release = (tag: string, ...steps: string[]) =>
    spawnSync(
      process.execPath,
      ['scripts/release.mjs', ...steps, '--tag', tag, '--out', out, '--image', 'example.com/Acme/store'],
      { env: { ...process.env, PATH: `${out}:${process.env.PATH}` }, encoding: 'utf8' },
    )

  assert.match(release('v0.0.1', 'image').stderr, /the tag is v0\.0\.1, but package\.json has version/)
  assert.match(release(`v${version}`, 'publish').stderr, /ENOENT/)
  assert.equal(existsSync(calls), false)

  for (const name of ['roundhouse', 'roundhouse-client'])
    writeFileSync(join(out, `${name}-${version}.tgz`), name)
  const { status, stderr } = release(`v${version}`, 'chart', 'image', 'publish')
  assert.equal(status, 0, stderr)
  const inOut = (program: string, ...args: string[]) => String(execFileSync(program, args, { cwd: out }))
  const rendered = inOut('helm', 'template', `roundhouse-chart-${version}.tgz`)
  assert.ok(rendered.includes(`roundhouse:${version}`))
  assert.ok(rendered.includes(`app.kubernetes.io/version: "${version}"`))
  assert.equal(inOut('sha256sum', '--check', 'SHA256SUMS').match(/: OK$/gm)?.length, 3)

  const [built, pushed, created] = readFileSync(calls, 'utf8').split('\n') as [string, string, string]
  assert.ok(built.includes(`--platform linux/amd64,linux/arm64 --tag example.com/acme/store:${version} `))
  assert.equal(pushed, built.replace(/\.$/, '--push .'))
  assert.ok(created.startsWith(`gh release create v${version} `))
  assert.equal(created.split(`${out}/`).length - 1, 4)
})
