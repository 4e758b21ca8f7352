import assert from 'node:assert/strict'
import { readdirSync, readFileSync } from 'node:fs'
import { dirname, join, relative, resolve } from 'node:path'
import { describe, it } from 'node:test'

/** From the top down. No import points up, not even that of a type. */
const layers = ['tools', 'server', 'backup', 'wire', 'client', 'storage', 'cluster', 'core', 'base']
/** The parts of a layer that have rules of their own. */
const parts =
  /^(?:(?:tools|cluster|core|base)\/|server\/(?=config\/)|backup\/(?=(?:archive|objects|import)\/)|wire\/(?=(?:auth|peer)\/)|storage\/(?=log\/))/

const base = ['lib', 'errors.ts', 'feature-levels.ts']
/** The other folders that each folder may import from. Anything not listed is forbidden. */
const allowedImports: Record<string, readonly string[]> = {
  lib: [],
  'errors.ts': [],
  'feature-levels.ts': [],
  gen: [],
  geometry: [],
  api: ['gen', 'lib', 'feature-levels.ts'],
  net: ['gen', ...base],
  config: ['api', 'net', 'objects', ...base],
  raft: base,
  ring: ['api', ...base],
  gossip: base,
  lua: base,
  keyspace: ['geometry', 'transfer', 'api', ...base],
  commands: ['lua', 'keyspace', 'geometry', 'api', ...base],
  system: base,
  objects: ['net', 'system', ...base],
  transfer: base,
  log: ['system', ...base],
  storage: ['log', 'system', 'transfer', 'raft', 'keyspace', ...base],
  shard: ['transfer', 'raft', 'gossip', 'commands', 'keyspace', ...base],
  metadata: ['raft', 'commands', 'keyspace', 'api', ...base],
  node: [
    'metadata',
    'transfer',
    'shard',
    'raft',
    'ring',
    'gossip',
    'commands',
    'keyspace',
    'geometry',
    'api',
    ...base,
  ],
  auth: ['api', 'node', 'metadata', 'commands', 'net', ...base],
  peer: ['auth', 'api', 'net', 'gen', 'commands', 'raft', 'gossip', ...base],
  backup: [
    'objects',
    'metadata',
    'transfer',
    'shard',
    'storage',
    'log',
    'system',
    'commands',
    'keyspace',
    'api',
    'net',
    ...base,
  ],
  archive: [
    'objects',
    'backup',
    'metadata',
    'transfer',
    'shard',
    'raft',
    'system',
    'commands',
    'keyspace',
    'api',
    ...base,
  ],
  import: [
    'objects',
    'backup',
    'wire',
    'client',
    'metadata',
    'commands',
    'keyspace',
    'api',
    'net',
    'gen',
    ...base,
  ],
  wire: [
    'auth',
    'node',
    'metadata',
    'peer',
    'commands',
    'keyspace',
    'geometry',
    'system',
    'api',
    'net',
    'gen',
    ...base,
  ],
  web: ['api', 'lib', 'feature-levels.ts'],
  client: ['api', 'net', 'gen', ...base],
  bench: ['client', 'api', 'net', 'gen', ...base],
  cli: [
    'objects',
    'archive',
    'backup',
    'import',
    'auth',
    'client',
    'wire',
    'node',
    'commands',
    'api',
    'net',
    'gen',
    'config',
    ...base,
  ],
  server: [
    'objects',
    'archive',
    'wire',
    'auth',
    'backup',
    'node',
    'metadata',
    'shard',
    'peer',
    'storage',
    'log',
    'system',
    'commands',
    'keyspace',
    'api',
    'net',
    'config',
    ...base,
  ],
  'testing.ts': ['server', 'client', 'api', 'net', 'config', 'gen', ...base],
  'health-check.ts': [],
  'main.ts': ['server', 'cli', 'bench', 'storage', 'system', ...base],
}
const pure = /^(core\/(?!lua\/)|wire\/auth\/rules\/)/
const impure =
  /from 'node:|\bDate\.now\b|\bMath\.random\b|\bset(Timeout|Interval|Immediate)\b|\bprocess\.|\basync\b|\bawait\b|\bBuffer\b/

const src = resolve(import.meta.dirname, '../src')
const files = readdirSync(src, { recursive: true, encoding: 'utf8' }).filter(name => /\.tsx?$/.test(name))
const folderOf = (name: string) => name.replace(parts, '').split('/')[0]!

function memoized<Result>(compute: (name: string) => Result): (name: string) => Result {
  const results = new Map<string, Result>()
  return name => results.get(name) ?? results.set(name, compute(name)).get(name)!
}

const isPure = (name: string) => pure.test(name)
/** A pure folder implements no port of a higher layer. */
const isPortFor = (name: string, target: string) =>
  !isPure(name) && /(^|\/)(ports|storage|row-store)\.ts$/.test(target)
const textOf = memoized(name => readFileSync(join(src, name), 'utf8'))
const codeOf = (name: string) => textOf(name).replaceAll(/\/\*[\s\S]*?\*\/|\/\/.*$/gm, '')

/** Returns the paths inside src that `name` imports, and whether each import is type-only. */
const importsOf = memoized(name => {
  const found = textOf(name).matchAll(/^(import|export)\s+(type\s)?[^'"]*?from\s+'(\.[^']+)'/gms)
  return [...found].map(match => ({
    target: relative(src, resolve(src, dirname(name), match[3]!)),
    typeOnly: match[2] !== undefined,
  }))
})

describe('architecture', () => {
  it('has import rules for every folder', () => {
    assert.deepEqual(
      [...new Set(files.map(folderOf))].filter(folder => !(folder in allowedImports)),
      [],
    )
  })

  it('has a line for every folder in docs/internals/architecture.md', () => {
    const map = readFileSync(join(src, '../docs/internals/architecture.md'), 'utf8')
    assert.deepEqual(
      Object.keys(allowedImports).filter(
        folder => !map.includes(folder.endsWith('.ts') ? `${folder}\`` : `${folder}/\``),
      ),
      [],
    )
  })

  it('has nine layers, each of which imports only from those below it', () => {
    const layerOf = (name: string) => layers.indexOf(name.split('/')[0]!)
    assert.deepEqual(files.filter(name => layerOf(name) === -1).sort(), [
      'health-check.ts',
      'main.ts',
      'testing.ts',
    ])
    const upward = files.flatMap(name =>
      importsOf(name).flatMap(({ target }) => (layerOf(target) < layerOf(name) ? `${name} → ${target}` : [])),
    )
    assert.deepEqual(upward, [])
  })

  it('imports only from the listed folders, except for the types of ports', () => {
    const wrong = files.flatMap(name =>
      importsOf(name)
        .filter(({ target }) => folderOf(target) !== folderOf(name))
        .filter(({ target }) => !allowedImports[folderOf(name)]!.includes(folderOf(target)))
        .filter(({ target, typeOnly }) => !(typeOnly && isPortFor(name, target)))
        .map(({ target }) => `${name} → ${target}`),
    )
    assert.deepEqual(wrong, [])
  })

  it('has no import cycles between files, not even of types', () => {
    const checked = new Set<string>()
    const visit = (name: string, path: readonly string[]) => {
      assert.ok(!path.includes(name), `cycle: ${[...path.slice(path.indexOf(name)), name].join(' → ')}`)
      if (checked.has(name)) return
      for (const { target } of importsOf(name)) visit(target.replace(/\.js$/, '.ts'), [...path, name])
      checked.add(name)
    }
    for (const name of files) visit(name, [])
  })

  it('loads no other subcommand, no commands and no heavy library for a get', () => {
    const loaded = new Set<string>()
    const load = (name: string) => {
      if (loaded.has(name)) return
      loaded.add(name)
      for (const { target, typeOnly } of importsOf(name)) if (!typeOnly) load(target)
    }
    for (const name of ['main.ts', 'tools/cli/keys/get.ts']) load(name)
    const packages = /^import (?!type )[^'"]*'(?:yargs|yaml|smol-toml|pino|cli-|lmdb|koffi)/m
    const heavy = [...loaded].filter(
      name => /^(core|cluster|storage|wire)\//.test(name) || packages.test(textOf(name)),
    )
    assert.deepEqual(heavy, [])
  })

  it('keeps the pure folders pure', () => {
    assert.deepEqual(
      files.filter(name => isPure(name) && impure.test(codeOf(name))),
      [],
    )
  })

  it('keeps lua pure, except that it uses Buffer and vm.ts loads the interpreter', () => {
    const allowed = (name: string) =>
      name === 'core/lua/vm.ts' ? /from 'node:(crypto|fs|module|v8)'/g : /\bBuffer\b/g
    const lua = files.filter(name => folderOf(name) === 'lua')
    assert.deepEqual(
      lua.filter(name => impure.test(codeOf(name).replaceAll(allowed(name), ''))),
      [],
    )
  })

  it('lists the fields of an object literal instead of spreading another literal into it', () => {
    assert.deepEqual(
      files.filter(name => /\.{3}\{/.test(codeOf(name))),
      [],
    )
  })

  it('keeps koffi in one file', () => {
    const users = files.filter(name => /from 'koffi'/.test(textOf(name)))
    assert.deepEqual(
      users.filter(name => name !== 'base/system/libc.ts'),
      [],
    )
  })
})
