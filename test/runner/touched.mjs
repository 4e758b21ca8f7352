/** Selects the test files that belong to the folders which a change touches. All paths start at the top of the repository. */
import { execFileSync } from 'node:child_process'
import { posix } from 'node:path'

const { basename, dirname } = posix

/** The test folders, each with those below it, for what is tested outside of the folders of its own name. */
const testedElsewhere = [
  [/^(package-lock\.json$|src\/testing\.ts$|test\/support\/)/, 'test'],
  [/^src\/(cluster|core\/(raft|ring|gossip|metadata))\//, 'test/sim'],
  [/^src\/(server\/|main\.ts$)/, 'test/processes'],
  [/^(docs\/|[^/]+\.md$)/, 'test/docs'],
  [/^proto\//, 'test/contract'],
  [/^(deploy\/|scripts\/|Dockerfile$|docker-compose)/, 'test/deploy'],
]

/** The files that differ between the working tree and its common ancestor with `commit`. A renamed file counts under both names. */
export function changedSince(commit, cwd) {
  const git = (...args) => execFileSync('git', args, { cwd, encoding: 'utf8', maxBuffer: 2 ** 26 })
  const base = git('merge-base', commit, 'HEAD').trim()
  const changed = git('diff', '--name-only', '--no-renames', '-z', base)
  const untracked = git('ls-files', '--others', '--exclude-standard', '-z')
  return `${changed}${untracked}`.split('\0').filter(path => path !== '')
}

/**
 * A changed source file selects the tests of its own folder, or of the nearest folder above it that has tests. Since a feature has the
 * same folder name in every layer, it also selects the tests in every other folder of that name. A changed test selects only itself.
 */
export function touchedTests(changedFiles, testFiles) {
  const testFolders = new Set(testFiles.map(file => dirname(file)))
  const folders = new Set()
  for (const file of changedFiles.filter(file => !file.endsWith('.test.ts'))) {
    for (const [, top] of testedElsewhere.filter(([pattern]) => pattern.test(file)))
      for (const folder of testFolders) if (`${folder}/`.startsWith(`${top}/`)) folders.add(folder)
    if (!/^(src|test)\//.test(file)) continue
    let nearest = dirname(file).replace(/^src/, 'test')
    while (nearest !== 'test' && !testFolders.has(nearest)) nearest = dirname(nearest)
    folders.add(nearest)
    if (!file.startsWith('src/')) continue
    for (const folder of testFolders) if (basename(folder) === basename(dirname(file))) folders.add(folder)
  }
  return testFiles.filter(file => folders.has(dirname(file)) || changedFiles.includes(file))
}
