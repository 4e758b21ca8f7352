import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { it } from 'node:test'

it('the first line of the program also works in the launcher of pnpm, which passes its words to exec', () => {
  const source = readFileSync(join(import.meta.dirname, '../src/main.ts'), 'utf8')
  const [, words] = /^#!\/usr\/bin\/env -S (.*)/.exec(source)!
  const output = execFileSync('sh', ['-c', `exec ${words} --print process.env.UV_THREADPOOL_SIZE`])
  assert.equal(String(output), '16\n')
})
