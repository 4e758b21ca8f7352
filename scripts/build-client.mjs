/**
 * Assembles the `roundhouse-client` package. It is one CommonJS file, so `import` and `require` get the same classes. Its
 * libraries are bundled, because gRPC depends on a package that has an install script and that the client never loads.
 */
import { copyFileSync, mkdirSync, readdirSync, readFileSync, writeFileSync } from 'node:fs'
import { dirname, join, resolve } from 'node:path'
import { esbuild } from './esbuild.mjs'

const root = resolve(import.meta.dirname, '..')
const read = (...path) => readFileSync(resolve(root, ...path), 'utf8')

/** Writes the package into `folder`. `dist` is the compiler's output, which has the type declarations. */
export async function buildClient(dist, folder) {
  const { version, license, engines } = JSON.parse(read('package.json'))
  const inputs = await bundle(join(folder, 'index.js'))
  copyTypes(dist, join(folder, 'types'))
  writeFileSync(join(folder, 'THIRD-PARTY-LICENSES'), licensesOf(inputs))
  copyFileSync(join(root, 'LICENSE'), join(folder, 'LICENSE'))
  copyFileSync(join(root, 'scripts/client-readme.md'), join(folder, 'README.md'))
  const [main, types] = ['./index.js', './types/client/entry.d.ts']
  const manifest = {
    name: 'roundhouse-client',
    version,
    license,
    engines,
    type: 'commonjs',
    main,
    types,
    description: 'The client for Roundhouse, a sharded, replicated key-value store and log.',
    exports: { '.': { types, default: main }, './package.json': './package.json' },
  }
  writeFileSync(join(folder, 'package.json'), `${JSON.stringify(manifest, null, 2)}\n`)
}

/** Returns the paths of the files that the bundle contains. */
async function bundle(outfile) {
  // gRPC loads .proto files only for channelz and ORCA, which the client does not use.
  const noProtoLoader = build => build.onLoad({ filter: /@grpc.proto-loader/ }, () => ({ contents: '' }))
  const { metafile } = await esbuild.build({
    entryPoints: ['src/client/entry.ts'],
    absWorkingDir: root,
    outfile,
    bundle: true,
    platform: 'node',
    format: 'cjs',
    target: 'node20',
    metafile: true,
    logLevel: 'error',
    // The `main` of jsonc-parser is a UMD wrapper, whose imports cannot be bundled.
    alias: { 'jsonc-parser': 'jsonc-parser/lib/esm/main.js' },
    plugins: [{ name: 'noProtoLoader', setup: noProtoLoader }],
  })
  await esbuild.stop()
  writeFileSync(outfile, withExportNames(read(outfile)))
  const [{ inputs }] = Object.values(metafile.outputs)
  return Object.keys(inputs).filter(path => inputs[path].bytesInOutput > 0)
}

/**
 * Restores the names of `Client` and `connect`. esbuild numbers them because libraries use the same names. Its `keepNames`
 * would slow down the creation of closures, and V8 takes the class name in a stack trace from the source text.
 */
function withExportNames(code) {
  const named = code.replace(/^(var Client\d+ = class) (?=extends)/m, '$1 Client ')
  return `${named}Object.defineProperty(module.exports.connect, 'name', { value: 'connect' })\n`
}

/** Copies the declarations that the entry reaches. Types of the bundled libraries occur only in internals and become `any`. */
function copyTypes(from, to) {
  const libraryImport = /^import (?:type )?\{(.*)\} from ['"](?!\.|node:).*$/gm
  const opaque = name => `type ${name.trim().split(' ').at(-1)}<_A = any, _B = any> = any;`
  const names = new Set(['client/entry.d.ts'])
  for (const name of names) {
    const text = read(from, name).replace(libraryImport, (_, list) => list.split(',').map(opaque).join('\n'))
    for (const [, path] of text.matchAll(/(?:from |import\()['"](\.[^'"]+)\.[jt]s['"]/g))
      names.add(join(dirname(name), `${path}.d.ts`))
    mkdirSync(dirname(join(to, name)), { recursive: true })
    writeFileSync(join(to, name), text)
  }
}

/** A library without a license file has its notices at the top of its source files. */
function licensesOf(inputs) {
  const folderOf = path => /^.*node_modules\/(@[^/]+\/)?[^/]+/.exec(path)?.[0] ?? []
  const sections = [...new Set(inputs.flatMap(folderOf))].sort().map(folder => {
    const { name, version, license } = JSON.parse(read(folder, 'package.json'))
    const files = readdirSync(resolve(root, folder)).filter(file => /^(LICENSE|NOTICE)/.test(file))
    const headers = inputs
      .filter(path => folderOf(path) === folder)
      .flatMap(path => /^\/\/ Copyright.*\n(\/\/.*\n)*/m.exec(read(path))?.[0] ?? [])
    const texts = files.length > 0 ? files.map(file => read(folder, file)) : [...new Set(headers)]
    return [`== ${name} ${version}: ${license}\n`, ...texts].join('\n')
  })
  return sections.join('\n')
}
