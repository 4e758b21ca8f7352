import assert from 'node:assert/strict'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { it } from 'node:test'
import { createTemporaryDirectory, requireTemporarySpace } from '../../src/backup/temporary-directory.ts'

it('an unusable TMPDIR is an error that names the variable', async t => {
  const before = tmpdir()
  t.after(() => void Object.assign(process.env, { TMPDIR: before }))
  requireTemporarySpace(1)
  assert.throws(() => requireTemporarySpace(2 ** 62), /set TMPDIR to a larger disk/)
  process.env.TMPDIR = join(before, 'roundhouse-absent', 'tmp')
  const expected = /roundhouse-absent.*ENOENT.*set TMPDIR to a writable directory/
  assert.throws(() => requireTemporarySpace(1), expected)
  await assert.rejects(createTemporaryDirectory('restore'), expected)
})
