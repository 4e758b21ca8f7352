/**
 * Compiles the test files and the program once, before the first test starts. Compiling in each test process, and starting
 * each node from hundreds of small files, would take a large share of a run.
 *
 *     node_modules/.cache/roundhouse-tests/run-XXXXXX/
 *       package.json                marks the files as ES modules
 *       out/dist/program/main.js    the program with its dependencies, next to its worker threads and child processes
 *       out/dist/tests/*.js         one file per group of test files and per helper program, plus shared chunks
 *
 * Edits made during a run do not affect it. Printed stack traces and `import.meta` paths refer to the source files.
 */
import { execFileSync } from 'node:child_process'
import {
  copyFileSync,
  existsSync,
  mkdirSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  rmSync,
  statSync,
  writeFileSync,
} from 'node:fs'
import { createRequire } from 'node:module'
import { basename, dirname, join, relative, resolve, sep } from 'node:path'
import { pathToFileURL } from 'node:url'
import { threads } from '../scripts/threads.mjs'
import { isSimulated } from './runner/batches.mjs'
import { tierOf } from './runner/tiers.mjs'
import { exposeLimits } from './support/limits/expose.mjs'

const root = resolve(import.meta.dirname, '..')
const cache = join(root, 'node_modules', '.cache', 'roundhouse-tests')
/** The directory of a killed run is removed at this age, which no run reaches. */
const unusedMsMax = 6 * 3_600_000

/** Programs that tests start, and modules that those programs import (support/program.ts). */
const programs = [
  'src/health-check.ts',
  'src/client/entry.ts',
  'src/testing.ts',
  'test/linearizability/main.ts',
  'test/tools/bench/suites/main.ts',
  'test/tools/cli/fake-node-program.ts',
  'test/client/locks/holder-program.ts',
  'test/base/lib/logging-child.ts',
  'test/base/net/names-child.ts',
  'test/server/collection-child.ts',
  'test/storage/data-directory-child.ts',
  'test/storage/journal/journal-child.ts',
  'test/storage/state/state-child.ts',
  'test/storage/state/upkeep/reclaim-child.ts',
  'test/base/system/hung-exit-child.ts',
  'test/base/system/slow-lookup-child.ts',
]

/**
 * Packages that cannot be bundled. koffi and @node-rs/crc32 load native libraries, and prom-client and the AWS SDK are
 * CommonJS and would lose their named exports in a dynamic import. jsonc-parser loads its parts through a UMD wrapper.
 */
const installed = ['@node-rs/crc32', 'koffi', 'prom-client', 'jsonc-parser', '@aws-sdk/client-s3']
/** Packages that only tests use. */
const ofTests = [
  'playwright-core',
  'ioredis',
  'redis',
  'kafkajs',
  '@platformatic/kafka',
  'tsx',
  'typescript',
  'esbuild',
  'fast-check',
]
/** Bundled CommonJS packages need `require` for the built-in modules. */
const banner = `import { createRequire as ownRequire } from 'node:module'; const require = ownRequire(import.meta.url)`

/** Replaces `import.meta` paths and `__dirname` with the original location, where fixtures and package data are. */
const sourcePaths = {
  name: 'places',
  setup(build) {
    const withSourcePaths = path => {
      const own = { dirname: dirname(path), filename: path, url: pathToFileURL(path).href }
      const text = readFileSync(path, 'utf8')
      // An ES module that uses `__dirname` defines it itself.
      const names = text.includes('import.meta')
        ? /\bimport\.meta\.(dirname|filename|url)\b/g
        : /\b__(dirname|filename)\b/g
      return text.replace(names, (_, name) => JSON.stringify(own[name]))
    }
    // Each match costs a round trip from esbuild to this process, so the filter leaves out src.
    build.onLoad({ filter: /[\\/]test[\\/].*\.ts$/ }, ({ path }) =>
      path.startsWith(join(root, 'test') + sep) ? { contents: withSourcePaths(path), loader: 'ts' } : null,
    )
    const ofPackages = /[\\/]node_modules[\\/].*\.[cm]?js$/
    build.onLoad({ filter: ofPackages }, ({ path }) => ({ contents: withSourcePaths(path), loader: 'js' }))
  },
}

/** Lets tests shrink limits. The program and its threads are compiled without it. */
const changeableLimits = {
  name: 'changeable limits',
  setup(build) {
    build.onLoad({ filter: /[\\/]src[\\/].*\.ts$/ }, ({ path }) => {
      const file = relative(join(root, 'src'), path)
      return file.startsWith('..')
        ? null
        : { contents: exposeLimits(file, readFileSync(path, 'utf8')), loader: 'ts' }
    })
  },
}

/** Gives tests the seeded fast-check of runner/fast-check.mjs, which itself imports the installed package. */
const seededProperties = {
  name: 'seeded properties',
  setup(build) {
    const path = join(root, 'test', 'runner', 'fast-check.mjs')
    build.onResolve({ filter: /^fast-check$/ }, ({ importer }) => (importer === path ? null : { path }))
  },
}

/** With TEST_REMOTE_SHARDS=1, gives tests the clusters of support/remote-shards.ts. */
const remoteShards = {
  name: 'remote shards',
  setup(build) {
    const path = join(root, 'test', 'support', 'remote-shards.ts')
    if (process.env.TEST_REMOTE_SHARDS === '1')
      build.onResolve({ filter: /\.\.\/src\/testing\.ts$/ }, ({ importer }) =>
        importer === path ? null : { path },
      )
  },
}

/**
 * Compiles the program and these groups of test files into `directory`, which is removed when the process exits. `modules` has
 * the compiled file of each group. For a group of several files, it exports a list of functions, each of which loads one file.
 * On a compile error, prints it to stderr and rejects.
 */
export async function bundle(groups) {
  const files = groups.flat()
  // The build writes this file, but the tests need no build.
  if (!existsSync(join(root, 'src/base/gen/image.ts')))
    execFileSync(process.execPath, [join(root, 'scripts/write-image.mjs')])
  const require = createRequire(import.meta.url)
  // Uses the esbuild of tsx, so that there is no second version to keep in sync.
  const esbuild = createRequire(require.resolve('tsx'))('esbuild')
  // esbuild otherwise spends much of its short life collecting garbage.
  process.env.GOGC ??= '400'
  removeOld()
  mkdirSync(cache, { recursive: true })
  const directory = mkdtempSync(join(cache, 'run-'))
  process.on('exit', () => rmSync(directory, { recursive: true, force: true }))
  copyFileSync(join(root, 'package.json'), join(directory, 'package.json'))
  const dist = join(directory, 'out', 'dist')
  const compile = (folder, entries, more) =>
    esbuild.build({
      entryPoints: entries,
      outdir: join(dist, folder),
      absWorkingDir: root,
      bundle: true,
      splitting: true,
      plugins: [sourcePaths],
      ...more,
      format: 'esm',
      platform: 'node',
      target: 'node20',
      sourcemap: true,
      sourcesContent: false,
      logLevel: 'error',
    })
  const flat = file => ({
    in: file,
    out: relative(root, resolve(root, file)).replace(/\.ts$/, '').replaceAll(sep, '.'),
  })
  const named = groups.map((group, index) => {
    if (group.length === 1) return flat(group[0])
    const path = join(directory, `group-${index}.js`)
    writeFileSync(path, `export default [${group.map(file => `() => import(${JSON.stringify(file)})`)}]`)
    return { in: path, out: `group-${index}` }
  })
  const beside = threads.map(file => ({ in: file, out: file.replace(/^.*\/|\.ts$/g, '') }))
  const ofProgram = { external: installed, banner: { js: banner } }
  const ofTest = {
    plugins: [sourcePaths, seededProperties, remoteShards, changeableLimits],
    external: [...installed, ...ofTests],
    banner: { js: banner },
  }
  const simulation = flat('test/support/simulation/preload.ts')
  const entries = files.some(isSimulated) ? [...named, simulation] : named
  // The many unit files would share about 750 chunks, which take far longer to link and to load than a copy of the code for each group.
  const splitting = files.some(file => tierOf(file) !== 'unit' || isSimulated(file))
  const { metafile } = await compile('tests', entries, { ...ofTest, splitting, metafile: true })
  // The rest takes longer than most test files do, so it is compiled only for tests that can start it.
  const starters = Object.entries(metafile.inputs)
    .filter(([, { imports }]) => imports.some(({ path }) => path === 'test/support/program.ts'))
    .map(([path]) => readFileSync(join(root, path), 'utf8'))
  const startsPrograms = starters.length > 0
  const helpers = programs.filter(path => starters.some(text => text.includes(basename(path))))
  if (startsPrograms || 'src/base/lib/thread.ts' in metafile.inputs) {
    await Promise.all([
      compile('program', beside, { ...ofProgram, splitting: false }),
      startsPrograms && compile('program', [{ in: 'src/main.ts', out: 'main' }], ofProgram),
      helpers.length > 0 && compile('tests', helpers.map(flat), ofTest),
    ])
    // Nodes in a test process start their threads from the tests' directory.
    for (const name of beside.flatMap(({ out }) => [`${out}.js`, `${out}.js.map`]))
      copyFileSync(join(dist, 'program', name), join(dist, 'tests', name))
  }
  await esbuild.stop()
  return {
    directory: dist,
    simulation: join(dist, 'tests', `${simulation.out}.js`),
    modules: named.map(({ out }) => join(dist, 'tests', `${out}.js`)),
  }
}

function removeOld() {
  let names = []
  try {
    names = readdirSync(cache)
  } catch {
    // The first run.
  }
  for (const name of names) {
    const path = join(cache, name)
    const age = Date.now() - (statSync(path, { throwIfNoEntry: false })?.mtimeMs ?? Date.now())
    if (age > unusedMsMax) rmSync(path, { recursive: true, force: true })
  }
}
