import assert from 'node:assert/strict'
import { execFile } from 'node:child_process'
import { it } from 'node:test'
import { promisify } from 'node:util'

/** Prints the URL of each module. */
const hook = `import { writeSync } from 'node:fs'
export const load = (url, context, next) => (writeSync(2, url + '\\n'), next(url, context))`
const moduleOf = (source: string) => `data:text/javascript,${encodeURIComponent(source)}`
const tracer = moduleOf(`import { register } from 'node:module'; register(${JSON.stringify(moduleOf(hook))})`)
const main = `${import.meta.dirname}/../../../../src/main.ts`

for (const [line, expected] of [
  ['--version', /^roundhouse \d/],
  ['--help', /^ {2}serve +Run /m],
  ['get --help', /^Usage: roundhouse get /],
] as const)
  it(`${line} loads no code of the server`, async () => {
    const args = ['--import', 'tsx', '--import', tracer, main, ...line.split(' ')]
    const { stdout, stderr } = await promisify(execFile)(process.execPath, args)
    assert.match(stdout, expected)
    assert.match(stderr, /src\/tools\/cli\/core\/cli\.ts/)
    const folders = /\/src\/(server(?!\/config)|cluster|storage|core|wire|backup)\/|\/yargs\//
    assert.deepEqual(
      stderr.split('\n').filter(url => folders.test(url)),
      [],
    )
  })

it('piped input loads the subcommands only if a line needs one', async () => {
  const piped = (input: string) => {
    const running = promisify(execFile)(process.execPath, ['--import', 'tsx', '--import', tracer, main])
    running.child.stdin!.end(input)
    return running
  }
  const [without, withOne] = await Promise.all([piped('SELECT 1\n'), piped('version\n')])
  assert.equal(without.stdout, 'OK\n')
  assert.doesNotMatch(without.stderr, /\/src\/(server|cluster|storage|core|wire|backup|tools\/cli\/(?!core))/)
  assert.match(withOne.stdout, /^roundhouse \d/)
})
