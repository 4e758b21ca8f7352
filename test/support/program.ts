/**
 * Locates the programs that tests spawn. They are compiled for the run (bundle.mjs), or go through tsx if a test file
 * is run without the runner.
 */
import { existsSync } from 'node:fs'
import { join, relative, resolve } from 'node:path'

const root = resolve(import.meta.dirname, '../..')
/** The directory of the test runner's compiled output. */
const compiled = process.env.TEST_BUILD

/** The flags for a process that runs for a few seconds (runner/v8-flags.mjs). Tests at full size have none. */
export const shortRunFlags: readonly string[] = process.env.TEST_V8_FLAGS?.match(/\S+/g) ?? []

/** The Node.js arguments that run the program whose source is at `path`. */
export function programArguments(path: string): string[] {
  const created = modulePath(path)
  return created === path ? ['--import', 'tsx', path] : [created]
}

/** The path from which a program loads this source module: the compiled one if this run has it. */
export function modulePath(path: string): string {
  const name = relative(root, path).replace(/\.ts$/, '.js').replaceAll('/', '.')
  const created = compiled === undefined ? null : join(compiled, 'tests', name)
  return created !== null && existsSync(created) ? created : path
}

/** The `main.js` of this run, or null if none was compiled. */
export const compiledMain: string | null =
  compiled === undefined ? null : join(compiled, 'program', 'main.js')
