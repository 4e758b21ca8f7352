/** Bundles src/tools/web into dist/web, or into the given folder: index.html and its assets, whose names contain a content hash. */
import { existsSync, mkdirSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { basename, join, resolve } from 'node:path'
import { esbuild } from './esbuild.mjs'

const root = resolve(import.meta.dirname, '..')
const folder = resolve(process.argv[2] ?? join(root, 'dist', 'web'))

const { outputFiles, metafile } = await esbuild.build({
  entryPoints: ['src/tools/web/main.tsx', 'src/tools/web/style.css', 'src/tools/web/icon.svg'],
  absWorkingDir: root,
  outdir: folder,
  entryNames: '[name]-[hash]',
  chunkNames: '[name]-[hash]',
  assetNames: '[name]-[hash]',
  loader: { '.svg': 'copy' },
  bundle: true,
  splitting: true,
  minify: true,
  format: 'esm',
  target: 'es2022',
  charset: 'utf8',
  jsx: 'automatic',
  jsxImportSource: 'preact',
  tsconfigRaw: '{}',
  metafile: true,
  write: false,
  legalComments: 'none',
  logLevel: 'error',
})
await esbuild.stop()

const nameOf = source =>
  basename(
    Object.entries(metafile.outputs).find(
      ([, output]) => output.entryPoint === source || (source in output.inputs && source.endsWith('.svg')),
    )[0],
  )
const page = readFileSync(join(root, 'src/tools/web/index.html'), 'utf8').replace(
  /"(?:\.\/)([\w.]+)"/g,
  (_, source) => `"/page/files/${nameOf(`src/tools/web/${source}`)}"`,
)

mkdirSync(folder, { recursive: true })
const names = new Set(['index.html', ...outputFiles.map(({ path }) => basename(path))])
for (const { path, contents } of outputFiles) if (!existsSync(path)) writeFileSync(path, contents)
writeFileSync(join(folder, 'index.html'), page)
// Old assets can be deleted, because a running node serves its own from memory.
for (const name of readdirSync(folder)) if (!names.has(name)) rmSync(join(folder, name))
