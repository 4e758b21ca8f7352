/**
 * The program under test, compiled from the current sources. Real nodes run what users run: plain JavaScript, including
 * its worker threads and child processes. They do not use `dist/`, which may be stale or in use by a developer's
 * cluster. The result is cached under node_modules/.cache, keyed by the sources. The test runner has usually bundled
 * the program already (bundle.mjs) and passes its location.
 */
import { spawnSync } from 'node:child_process'
import { createHash } from 'node:crypto'
import {
  copyFileSync,
  existsSync,
  mkdirSync,
  mkdtempSync,
  readdirSync,
  renameSync,
  rmSync,
  statSync,
} from 'node:fs'
import { join, resolve } from 'node:path'
import { compiledMain } from './program.ts'

const root = resolve(import.meta.dirname, '../..')
const cache = join(root, 'node_modules', '.cache', 'roundhouse-cluster')
/** Cached programs that have been unused for this long are removed. */
const unusedMsMax = 3_600_000

let program: string | null = compiledMain

/** Path of the compiled `main.js`. */
export function programPath(): string {
  program ??= build()
  return program
}

function build(): string {
  const directory = join(cache, fingerprint())
  const main = join(directory, 'dist', 'main.js')
  mkdirSync(cache, { recursive: true })
  for (const name of readdirSync(cache)) {
    const path = join(cache, name)
    const age = Date.now() - (statSync(path, { throwIfNoEntry: false })?.mtimeMs ?? Date.now())
    if (path !== directory && age > unusedMsMax) rmSync(path, { recursive: true, force: true })
  }
  if (existsSync(main)) return main
  const draft = mkdtempSync(join(cache, 'draft-'))
  const compiler = join(root, 'node_modules', 'typescript', 'bin', 'tsc')
  const dist = join(draft, 'dist')
  // This build needs its own build info file. With that of `npm run build`, tsc would find nothing to emit.
  const outputFlags = ['--outDir', dist, '--tsBuildInfoFile', join(dist, '.tsbuildinfo')]
  // Type errors are left to `npm run types`.
  const quickFlags = ['--noCheck', '--sourceMap', 'false']
  const args = [compiler, '-p', join(root, 'tsconfig.build.json'), ...outputFlags, ...quickFlags]
  const { stdout, stderr } = spawnSync(process.execPath, args, { encoding: 'utf8' })
  if (!existsSync(join(dist, 'main.js'))) throw new Error(`tsc wrote no program:\n${stdout}${stderr}`)
  copyFileSync(join(root, 'package.json'), join(draft, 'package.json'))
  try {
    renameSync(draft, directory)
  } catch (error) {
    // Another test file compiled the same sources at the same time.
    rmSync(draft, { recursive: true, force: true })
    if (!existsSync(main)) throw error
  }
  return main
}

function fingerprint(): string {
  const hash = createHash('sha256')
  const src = join(root, 'src')
  for (const name of readdirSync(src, { recursive: true, encoding: 'utf8' }).sort()) {
    if (!name.endsWith('.ts')) continue
    const { mtimeMs, size } = statSync(join(src, name))
    hash.update(`${name} ${mtimeMs} ${size}\n`)
  }
  return hash.digest('hex').slice(0, 16)
}
