/**
 * Bundles the program's own modules into dist/bundle, or into that of the given folder, after the compiler has run. Loading them one
 * by one takes a third of a node's start. The compiler's modules stay, because the package exports them. Its entry points are replaced:
 *
 *     main.js             starts bundle/main.js, or main-unbundled.js, which is what the compiler wrote
 *     …/state-worker.js   starts bundle/state-worker.js, and likewise for the other threads
 *
 * Nothing is minified, and src/base/lib/source-stack.ts reads the source maps only to print a stack trace.
 */
import { chmodSync, existsSync, mkdirSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { basename, dirname, join, relative, resolve } from 'node:path'
import { esbuild } from './esbuild.mjs'
import { threads } from './threads.mjs'

const root = resolve(import.meta.dirname, '..')
const dist = resolve(process.argv[2] ?? join(root, 'dist'))
const folder = join(dist, 'bundle')

const bundle = (entryPoints, splitting) =>
  esbuild.build({
    entryPoints,
    absWorkingDir: root,
    // The maps name their sources relative to this folder, so they are the same wherever they are written.
    outdir: 'dist/bundle',
    entryNames: '[name]',
    bundle: true,
    splitting,
    packages: 'external',
    platform: 'node',
    format: 'esm',
    target: 'node20',
    sourcemap: true,
    sourcesContent: false,
    write: false,
    logLevel: 'error',
  })

/** Leaves an unchanged file alone, because a program may be running from it. */
function write(path, text) {
  mkdirSync(dirname(path), { recursive: true })
  if (!existsSync(path) || readFileSync(path, 'utf8') !== text) writeFileSync(path, text)
}

const main = readFileSync(join(root, 'src/main.ts'), 'utf8')
// A subcommand loads only the chunks that it needs. A thread is one file.
const [unbundled, ...builds] = await Promise.all([
  esbuild.transform(main, { loader: 'ts', target: 'node20' }),
  bundle(['src/main.ts'], true),
  bundle(threads, false),
])
await esbuild.stop()

const outputs = builds.flatMap(({ outputFiles }) => outputFiles)
for (const { path, text } of outputs) write(join(folder, basename(path)), text)

for (const source of threads) {
  const path = join(dist, relative('src', source).replace(/\.ts$/, '.js'))
  write(path, `import '${relative(dirname(path), join(folder, basename(path)))}'\n`)
  rmSync(`${path}.map`, { force: true })
}

write(join(dist, 'main-unbundled.js'), unbundled.code.replace(/("\.\/[^"]+)\.ts"/g, '$1.js"'))
write(
  join(dist, 'main.js'),
  `${main.slice(0, main.indexOf('\n'))}
// Node.js 22.1 and later cache the compiled code of modules loaded after this call.
process.getBuiltinModule('node:module').enableCompileCache?.()
// A module that is preloaded with --import can reach only the compiler's modules, and not their copies in the bundle.
const hasPreload = process.execArgv.some(flag => flag.startsWith('--import'))
await import(hasPreload ? './main-unbundled.js' : './bundle/main.js')
`,
)
chmodSync(join(dist, 'main.js'), 0o755)
rmSync(join(dist, 'main.js.map'), { force: true })

const names = new Set(outputs.map(({ path }) => basename(path)))
for (const name of readdirSync(folder)) if (!names.has(name)) rmSync(join(folder, name))
