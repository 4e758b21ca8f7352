/**
 * Replaces the program of a script thread in dist, or in the given folder, with a bundle. A long call waits for its thread to start,
 * and loading the program's hundreds of modules one by one takes twice as long.
 */
import { join, resolve } from 'node:path'
import { esbuild } from './esbuild.mjs'

const root = resolve(import.meta.dirname, '..')
const entry = join('server', 'script-threads', 'script-worker')

await esbuild.build({
  entryPoints: [join(root, 'src', `${entry}.ts`)],
  absWorkingDir: root,
  outfile: resolve(process.argv[2] ?? join(root, 'dist'), `${entry}.js`),
  bundle: true,
  packages: 'external',
  platform: 'node',
  format: 'esm',
  sourcemap: true,
  sourcesContent: false,
  logLevel: 'error',
})
await esbuild.stop()
