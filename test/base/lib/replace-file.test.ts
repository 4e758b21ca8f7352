import assert from 'node:assert/strict'
import {
  chmodSync,
  chownSync,
  lstatSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  rmSync,
  statSync,
  symlinkSync,
  writeFileSync,
} from 'node:fs'
import { tmpdir } from 'node:os'
import { dirname, join } from 'node:path'
import { it, type TestContext } from 'node:test'
import { replaceFile } from '../../../src/base/lib/replace-file.ts'

function pathIn(t: TestContext): string {
  const directory = mkdtempSync(join(tmpdir(), 'roundhouse-replace-'))
  t.after(() => rmSync(directory, { recursive: true }))
  return join(directory, 'users')
}

it('a replaced file keeps its owner, group and mode', t => {
  const path = pathIn(t)
  replaceFile(path, 'old')
  assert.equal(statSync(path).mode & 0o777, 0o600)
  chmodSync(path, 0o664)
  if (process.getuid?.() === 0) chownSync(path, 1234, 4321)
  const before = statSync(path)
  replaceFile(path, 'new')
  const after = statSync(path)
  assert.deepEqual([after.uid, after.gid, after.mode], [before.uid, before.gid, before.mode])
  assert.equal(readFileSync(path, 'utf8'), 'new')
  assert.deepEqual(readdirSync(dirname(path)), ['users'])
})

it('the target of a symbolic link is replaced, and a leftover draft is not followed', t => {
  const path = pathIn(t)
  writeFileSync(`${path}-target`, 'old')
  writeFileSync(`${path}-other`, 'other')
  symlinkSync(`${path}-target`, path)
  symlinkSync(`${path}-other`, `${path}-target.new`)
  replaceFile(path, 'new')
  assert.ok(lstatSync(path).isSymbolicLink())
  assert.equal(readFileSync(`${path}-target`, 'utf8'), 'new')
  assert.equal(readFileSync(`${path}-other`, 'utf8'), 'other')
})
