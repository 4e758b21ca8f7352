/** The program as the build bundles it. All other tests run a bundle of their own (test/bundle.mjs). */
import assert from 'node:assert/strict'
import { execFileSync, spawnSync } from 'node:child_process'
import { copyFileSync, readFileSync, symlinkSync, writeFileSync } from 'node:fs'
import { join, resolve } from 'node:path'
import { after, before, describe, it } from 'node:test'
import { Redis } from 'ioredis'
import { freePort, NodeProcess, removeDirectory, temporaryDirectory } from '../support/cluster-node.ts'
import { logged } from './observe.ts'

const root = resolve(import.meta.dirname, '../..')

describe('the bundled program', () => {
  const directory = temporaryDirectory()
  const main = join(directory, 'dist/main.js')
  before(() => {
    copyFileSync(join(root, 'package.json'), join(directory, 'package.json'))
    symlinkSync(join(root, 'node_modules'), join(directory, 'node_modules'))
    execFileSync(process.execPath, [join(root, 'scripts/bundle-program.mjs'), join(directory, 'dist')])
  })
  after(() => removeDirectory(directory))

  it('runs a node that has loaded Lua before its first client, and starts its threads', async t => {
    const flags = '--bootstrap --bootstrap-wait 0 --shard-count 1 --journal-budget 64MiB'.split(' ')
    const node = new NodeProcess('node1', await freePort(), join(directory, 'data'), flags)
    node.program = main
    t.after(() => node.kill())
    await logged(node.start(), /"ready"/)
    const redis = new Redis(node.address)
    t.after(() => redis.disconnect())
    assert.match(await redis.info('memory'), /used_memory_lua:[1-9]/)
    // This script is too long for the main thread.
    assert.equal(await redis.eval('local n = 0 for i = 1, 5e6 do n = n + 1 end return n', 1, 'k'), 5e6)
    redis.disconnect()
    assert.equal((await node.stop()).code, 0, node.output)
  })

  it('prints a stack trace with the files and lines of the source', () => {
    const fault = join(directory, 'fault.cjs')
    writeFileSync(fault, "process.stdout.write = () => { throw new TypeError('a bug') }")
    const { stderr } = spawnSync(process.execPath, ['--require', fault, main, 'version'], {
      encoding: 'utf8',
    })
    const lines = readFileSync(join(root, 'src/main.ts'), 'utf8').split('\n')
    const line = lines.findIndex(text => text.includes('stream.write(data)')) + 1
    assert.ok(stderr.includes(`write (src/main.ts:${line})`), stderr)
    assert.doesNotMatch(stderr, /dist\/bundle/)
  })
})
