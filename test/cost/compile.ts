/** Bundles measure.ts, so that no TypeScript loader runs in the measured process. */
import { mkdirSync, mkdtempSync, rmSync } from 'node:fs'
import { createRequire } from 'node:module'
import { join } from 'node:path'
import type * as Esbuild from 'esbuild'

// The esbuild of tsx, as in test/bundle.mjs.
const esbuild = createRequire(import.meta.resolve('tsx'))('esbuild') as typeof Esbuild

/** Returns the path of the program. It is below node_modules, so that it finds the packages. */
export async function compileMeter(): Promise<string> {
  const cache = join(import.meta.dirname, '../../node_modules/.cache')
  mkdirSync(cache, { recursive: true })
  const directory = mkdtempSync(join(cache, 'roundhouse-cost-'))
  process.on('exit', () => rmSync(directory, { recursive: true, force: true }))
  const outfile = join(directory, 'measure.mjs')
  await esbuild.build({
    entryPoints: [join(import.meta.dirname, 'measure.ts')],
    outfile,
    bundle: true,
    packages: 'external',
    format: 'esm',
    platform: 'node',
    logLevel: 'error',
  })
  return outfile
}
