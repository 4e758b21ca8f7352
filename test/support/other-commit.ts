/**
 * Builds another commit from the Git history, with the dependencies and the compiler of this checkout. A package that only
 * the previous release imports, such as `cli-table3`, therefore stays among the devDependencies.
 */
import { execFileSync, spawnSync } from 'node:child_process'
import { readFileSync, symlinkSync } from 'node:fs'
import { join, resolve } from 'node:path'
import { temporaryDirectory } from '../../src/tools/bench/own-process.ts'

const root = resolve(import.meta.dirname, '../..')

/** False in a shallow clone or outside a repository. */
export const hasCommit = (commit: string): boolean =>
  spawnSync('git', ['cat-file', '-e', `${commit}^{commit}`], { cwd: root }).status === 0

/** Returns the path of the commit's `main.js`. The default directory is removed when this process exits. */
export function buildCommit(commit: string, directory = temporaryDirectory('roundhouse-commit-')): string {
  const archive = join(directory, 'commit.tar')
  execFileSync('git', ['archive', '-o', archive, commit], { cwd: root })
  execFileSync('tar', ['xf', archive], { cwd: directory })
  symlinkSync(join(root, 'node_modules'), join(directory, 'node_modules'))
  // Releases up to 0.11.0 have the result of this script in Git.
  if (
    readFileSync(join(directory, 'package.json'), 'utf8').includes('"build": "node scripts/write-image.mjs')
  )
    execFileSync(process.execPath, ['scripts/write-image.mjs'], { cwd: directory })
  const compiler = join(root, 'node_modules/typescript/bin/tsc')
  execFileSync(process.execPath, [compiler, '-p', 'tsconfig.build.json', '--noCheck'], { cwd: directory })
  return join(directory, 'dist/main.js')
}
