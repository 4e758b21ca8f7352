/** Bundles the simulator into one file, with or without a mutation. The bundle runs faster than the sources under tsx. */
import { mkdirSync, mkdtempSync, readFileSync, rmSync } from 'node:fs'
import { createRequire } from 'node:module'
import { join, relative } from 'node:path'
import type * as Esbuild from 'esbuild'
import { exposeLimits } from '../support/limits/expose.mjs'

export const root = join(import.meta.dirname, '../..')

// The esbuild of tsx, as in test/bundle.mjs.
export const esbuild = createRequire(import.meta.resolve('tsx'))('esbuild') as typeof Esbuild

/** Below node_modules, so that packages are found from there. */
const cache = join(root, 'node_modules', '.cache')
mkdirSync(cache, { recursive: true })
const directory = mkdtempSync(join(cache, 'roundhouse-sim-'))
process.on('exit', () => rmSync(directory, { recursive: true, force: true }))

/** Each file as it was first read: edits during a long run do not count. */
const sources = new Map<string, string>()

/** Returns the path of the program, which replaces an earlier one of that name. `edit` can change each source file. */
export async function compile(
  entry: string,
  name: string,
  edit = (_path: string, source: string) => source,
): Promise<string> {
  const outfile = join(directory, `${name}.mjs`)
  const load = ({ path }: Esbuild.OnLoadArgs): Esbuild.OnLoadResult => {
    const source = sources.get(path) ?? readFileSync(path, 'utf8')
    sources.set(path, source)
    const file = relative(join(root, 'src'), path)
    const edited = edit(path, source)
    return { contents: file.startsWith('..') ? edited : exposeLimits(file, edited), loader: 'ts' }
  }
  await esbuild.build({
    entryPoints: [entry],
    outfile,
    plugins: [{ name: 'edits', setup: build => build.onLoad({ filter: /\.ts$/ }, load) }],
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
