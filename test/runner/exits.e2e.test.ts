import assert from 'node:assert/strict'
import { spawnSync } from 'node:child_process'
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { join, resolve } from 'node:path'
import { describe, it, type TestContext } from 'node:test'

const root = resolve(import.meta.dirname, '../..')

/** Runs a file with a passing test and the given one, as a developer does. */
function runWith(t: TestContext, body: string, env: Record<string, string> = {}) {
  const directory = mkdtempSync(join(root, 'node_modules', '.cache', 'runner-'))
  t.after(() => rmSync(directory, { recursive: true }))
  const file = join(directory, 'sample.test.ts')
  writeFileSync(file, `import { it } from 'node:test'\nit('passes', () => {})\nit('ends', () => { ${body} })`)
  const options = { cwd: root, env: { PATH: process.env.PATH, ...env }, encoding: 'utf8' } as const
  return spawnSync(process.execPath, ['test/run.mjs', file], options)
}

describe('the test runner', () => {
  it('passes a process that runs out of work', t => {
    const { status, stdout } = runWith(t, '')
    assert.equal(status, 0, stdout)
  })

  it('fails a process that exits with status 0 during a test', t => {
    const { status, stdout } = runWith(t, 'process.exit(0)')
    assert.equal(status, 1)
    assert.match(stdout, /process\.exit\(0\) was called before the tests had ended/)
  })

  it('fails a process that a leaked timer keeps running', t => {
    const { status, stdout } = runWith(t, 'setTimeout(() => {}, 100_000)', { TEST_TIMEOUT_MS: '5000' })
    assert.equal(status, 1)
    assert.match(stdout, /FAILED the process of/)
  })
})
