import assert from 'node:assert/strict'
import { execFile } from 'node:child_process'
import { mkdtempSync, readFileSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join, resolve } from 'node:path'
import { describe, it, type TestContext } from 'node:test'

const root = resolve(import.meta.dirname, '../..')
/** It has three nodes, which stop and start. */
const streams = 'test/client/streams/streams.integration.test.ts'
const scans = 'test/client/scans.integration.test.ts'

/** Runs the test runner, as a developer does. */
function runTests(
  env: Record<string, string>,
  ...args: string[]
): Promise<{ hasPassed: boolean; out: string }> {
  const options = { cwd: root, env: { PATH: process.env.PATH, ...env } }
  return new Promise(done => {
    execFile(process.execPath, ['test/run.mjs', ...args], options, (error, out) =>
      done({ hasPassed: error === null, out }),
    )
  })
}

/** Returns the lines of each file's trace. */
async function tracesOf(t: TestContext, seed: number, ...files: string[]): Promise<string[][]> {
  const directory = mkdtempSync(join(tmpdir(), 'roundhouse-traces-'))
  t.after(() => rmSync(directory, { recursive: true }))
  const { hasPassed, out } = await runTests({ TEST_SEED: `${seed}`, TEST_TRACE: directory }, ...files)
  assert.ok(hasPassed, out)
  const pathOf = (file: string) => join(directory, `${file.split('/').slice(1).join('.')}.txt`)
  return files.map(file => readFileSync(pathOf(file), 'utf8').split('\n'))
}

describe('a file on simulated time', () => {
  it('writes the same bytes at the same times for one seed, whatever runs beside it', async t => {
    const [first, ofScans] = await tracesOf(t, 7, streams, scans)
    const [second] = await tracesOf(t, 7, streams)
    assert.ok(first!.length > 1_000, `only ${first!.length} writes`)
    for (const [i, line] of first!.entries()) assert.equal(second![i], line)
    assert.notDeepEqual(await tracesOf(t, 8, scans), [ofScans])
  })

  it('prints its seed if it fails', async () => {
    const { hasPassed, out } = await runTests({ TEST_SEED: '9', TEST_TIMEOUT_MS: '1' }, scans)
    assert.equal(hasPassed, false)
    assert.ok(out.includes(`TEST_SEED=9 npm test -- ${scans}`), out)
  })
})
