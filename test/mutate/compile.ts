/** Bundles the simulator into one file, with or without a mutation. The bundle runs faster than the sources under tsx. */
import { mkdirSync, mkdtempSync, readFileSync, rmSync } from 'node:fs'
import { createRequire } from 'node:module'
import { join } from 'node:path'
import type * as Esbuild from 'esbuild'
import { applyMutation } from './apply.ts'
import type { Mutation } from './mutations.ts'

export const root = join(import.meta.dirname, '../..')

// The esbuild of tsx, as in test/bundle.mjs.
const esbuild = createRequire(import.meta.resolve('tsx'))('esbuild') as typeof Esbuild

/** Below node_modules, so that packages are found from there. */
const cache = join(root, 'node_modules', '.cache')
mkdirSync(cache, { recursive: true })
const directory = mkdtempSync(join(cache, 'roundhouse-mutate-'))
process.on('exit', () => rmSync(directory, { recursive: true, force: true }))

/** Each file as it was first read: edits during a long run do not count. */
const sources = new Map<string, string>()

/** Compiles search-child.ts and returns the path of the program. The next mutation overwrites that file. */
export async function compileSimulator(mutation: Mutation | null): Promise<string> {
  const outfile = join(directory, mutation === null ? 'clean.mjs' : 'with-bug.mjs')
  const load = ({ path }: Esbuild.OnLoadArgs): Esbuild.OnLoadResult => {
    const source = sources.get(path) ?? readFileSync(path, 'utf8')
    sources.set(path, source)
    const isMutated = mutation !== null && path === join(root, mutation.file)
    return { contents: isMutated ? applyMutation(mutation, source) : source, loader: 'ts' }
  }
  await esbuild.build({
    entryPoints: [join(import.meta.dirname, 'search-child.ts')],
    outfile,
    plugins: [{ name: 'mutation', setup: build => build.onLoad({ filter: /\.ts$/ }, load) }],
    bundle: true,
    packages: 'external',
    format: 'esm',
    platform: 'node',
    target: 'node20',
    sourcemap: true,
    sourcesContent: false,
    logLevel: 'error',
  })
  return outfile
}
