import assert from 'node:assert/strict'
import { execFile, spawnSync } from 'node:child_process'
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join, resolve } from 'node:path'
import { after, before, describe, it } from 'node:test'
import { promisify } from 'node:util'
import { commands } from '../../src/client/commands/table.ts'
import { commands as table } from '../../src/core/commands/table.ts'
import { startCluster } from '../../src/testing.ts'
import { modulePath } from '../support/program.ts'

const root = resolve(import.meta.dirname, '../..')
const page = readFileSync(join(root, 'docs/guides/typescript.md'), 'utf8')
const modules = {
  "'roundhouse'": join(root, 'src/client/entry.ts'),
  "'roundhouse/testing'": join(root, 'src/testing.ts'),
}

/**
 * Joins the page's code into one program: imports first, then the blocks in order. `expression // → value` and `const
 * name = … // → value` become assertions. A `norun` block is only type-checked.
 */
function programOf(
  text: string,
  addresses: string,
  pathOf = (path: string) => path,
): { program: string; checks: number } {
  const imports = new Set([`import assert from 'node:assert/strict'`])
  const body: string[] = []
  let checks = 0
  for (const [, kind, block] of text.matchAll(/^```ts(.*)\n([\s\S]*?)^```$/gm)) {
    const lines: string[] = []
    for (const line of block!.split('\n')) {
      const [, indent, expression, expected] = /^(\s*)(?!const )(.+?) \/\/ → (.+)$/.exec(line) ?? []
      if (line.startsWith('import ')) imports.add(line)
      else if (expression === undefined) lines.push(line)
      else {
        checks++
        lines.push(`${indent}assert.deepEqual(${expression}, ${expected})`)
      }
    }
    body.push(...(kind === ' norun' ? ['if (Number.isNaN(0)) {', ...lines, '}'] : lines))
  }
  let program = [...imports, ...body].join('\n')
  for (const [name, path] of Object.entries(modules)) program = program.replaceAll(name, `'${pathOf(path)}'`)
  program = program.replaceAll(/'127\.0\.0\.1:8081(,127\.0\.0\.1:8082)?'/g, `'${addresses}'`)
  return { program, checks }
}

describe('the client guide, docs/guides/typescript.md,', () => {
  let directory: string
  before(() => {
    directory = mkdtempSync(join(tmpdir(), 'roundhouse-docs-'))
  })
  after(() => rmSync(directory, { recursive: true, force: true }))

  it('holds code that does what it says', async () => {
    const cluster = await startCluster({ nodes: 1 })
    try {
      const { program, checks } = programOf(page, cluster.addresses.join(','), modulePath)
      assert.ok(checks >= 25, `${checks} checks`)
      const path = join(directory, 'page.mts')
      writeFileSync(path, program)
      // Run it in a separate process, as a reader would. The promise rejects if the program fails.
      await promisify(execFile)(process.execPath, ['--import', 'tsx', path], { cwd: root, timeout: 120_000 })
    } finally {
      await cluster.stop()
    }
  })

  it('holds code that type-checks', () => {
    const path = join(directory, 'page.mts')
    writeFileSync(path, programOf(page, 'a:1').program)
    const options = {
      extends: join(root, 'tsconfig.json'),
      compilerOptions: {
        lib: ['es2023', 'esnext.disposable'],
        typeRoots: [join(root, 'node_modules/@types')],
        noUnusedLocals: false,
        rewriteRelativeImportExtensions: false,
      },
      files: [path],
      include: [],
    }
    writeFileSync(join(directory, 'tsconfig.json'), JSON.stringify(options))
    const compiler = join(root, 'node_modules/typescript/bin/tsc')
    // Multiple threads would repeat much of the work, and other tests run concurrently.
    const args = [compiler, '-p', directory, '--incremental', 'false', '--singleThreaded']
    const { stdout } = spawnSync(process.execPath, args, { encoding: 'utf8' })
    // Errors in other source files are outside the scope of this test.
    assert.deepEqual(
      stdout.split('\n').filter(line => line.includes('page.mts')),
      [],
    )
  })

  it('has a reference that names every method that is not simply its command in lowercase', () => {
    const reference = readFileSync(join(root, 'docs/reference/typescript.md'), 'utf8')
    const named = new Set(
      [...reference.matchAll(/`([a-zA-Z ]+)`/g)].flatMap(([, names]) => names!.split(' ')),
    )
    assert.deepEqual(
      Object.keys(commands).filter(
        name => !named.has(name) && (name !== name.toLowerCase() || !table.has(name.toUpperCase())),
      ),
      [],
    )
  })
})
