import assert from 'node:assert/strict'
import { execFileSync, spawn, spawnSync } from 'node:child_process'
import { once } from 'node:events'
import {
  existsSync,
  mkdirSync,
  readdirSync,
  readFileSync,
  statSync,
  symlinkSync,
  writeFileSync,
} from 'node:fs'
import { connect } from 'node:net'
import { dirname, join, relative } from 'node:path'
import { Readable } from 'node:stream'
import { after, before, beforeEach, describe, it } from 'node:test'
import { gzipSync } from 'node:zlib'
import { withRdbServer } from '../../../../src/backup/import/redis/rdb-server.ts'
import { type Cluster, startCluster } from '../../../../src/testing.ts'
import { importSubcommand } from '../../../../src/tools/cli/backup/import.ts'
import { runCli } from '../../../../src/tools/cli/core/cli.ts'
import { RedisConnection, rdbOf } from '../../../core/commands/redis/real-redis.ts'
import { eventually } from '../../../support/cluster-harness.ts'
import { removeDirectory, temporaryDirectory } from '../../../support/cluster-node.ts'
import { fakeShell } from '../../../tools/cli/fake-cluster.ts'

const skip = spawnSync('redis-server', ['--version']).status !== 0 && 'redis-server is not installed'
const laterMs = 4_000_000_000_123

describe('an import from an RDB file', { skip }, () => {
  let directory: string
  let scratch: string
  let dump: Buffer
  let cluster: Cluster
  let target: RedisConnection
  before(async () => {
    directory = temporaryDirectory()
    dump = await rdbOf([
      ['SET', 'text\xff', '\x00\xfe', 'PXAT', `${laterMs}`],
      ['HSET', 'hash', 'f', 'v'],
      ['XADD', 'events', '5-1', 'kind', 'login'],
      ['FUNCTION', 'LOAD', "#!lua name=lib\nredis.register_function('one', function() return 1 end)"],
      ['SELECT', '3'],
      ['RPUSH', 'list', 'a', 'b'],
    ])
    cluster = await startCluster({ nodes: 1, shardCount: 4 })
    target = await RedisConnection.open(Number(cluster.addresses[0]!.split(':')[1]))
    scratch = join(directory, 'tmp')
    mkdirSync(scratch)
    process.env.TMPDIR = scratch
  })
  beforeEach(() => target.call(['FLUSHALL']))
  after(async () => {
    target.close()
    await cluster.stop()
    await removeDirectory(directory)
  })

  const fileOf = (content: Buffer) => {
    const path = join(directory, 'export of monday')
    writeFileSync(path, content)
    return path
  }
  async function attempt(args: readonly string[], path = process.env.PATH!, stdin: Readable | null = null) {
    const shell = fakeShell({ ROUNDHOUSE_NODE: cluster.addresses[0]!, PATH: path }, false, stdin)
    const exit = await runCli(['import', ...args], shell, [importSubcommand])
    assert.deepEqual(readdirSync(scratch), [])
    return { exit, out: shell.stdout.text(), err: shell.stderr.text() }
  }

  it('copies all databases with types and expiry times, and leaves the file unchanged', async () => {
    const file = fileOf(dump)
    assert.deepEqual(await attempt([file]), {
      exit: 1,
      out: 'imported: 4 keys\n',
      err:
        '  imported into database 0: 3 keys\n' +
        'database 3 has 1 key\n  imported into database 3: 1 key\n' +
        'not imported: 1 function, because FCALL is not supported; --keys selects only the keys\n',
    })
    const reads = ['GET text\xff', 'PEXPIRETIME text\xff', 'HGETALL hash', 'XRANGE events - +']
    const inOther = ['SELECT 3', 'LRANGE list 0 -1', 'SELECT 0']
    assert.deepEqual(await Promise.all([...reads, ...inOther].map(line => target.call(line.split(' ')))), [
      ...['\x00\xfe', laterMs, ['f', 'v'], [['5-1', ['kind', 'login']]]],
      ...['OK', ['a', 'b'], 'OK'],
    ])
    assert.deepEqual(readFileSync(file), dump)
  })

  it('reads a compressed file and standard input, and keeps existing keys', async () => {
    assert.equal((await attempt([fileOf(gzipSync(dump))])).out, 'imported: 4 keys\n')
    const again = await attempt([], process.env.PATH, Readable.from([dump]))
    assert.equal(again.out, 'imported: 0 keys; 4 keys already existed and were kept\n')
  })

  it('fails if it leaves out a database', async () => {
    const one = await attempt([fileOf(dump), '--database', '5'])
    assert.match(one.err, /^database 3 has 1 key\n {2}not imported: --database copies only database 0\n/)
    const high = await rdbOf(
      [
        ['SELECT', '20'],
        ['SET', 'a', '1'],
      ],
      '--databases',
      '32',
    )
    const all = await attempt([fileOf(high)])
    assert.match(all.err, /^database 20 has 1 key\n {2}not imported: the last database is 15/)
    assert.deepEqual([one.exit, all.exit], [1, 1])
    assert.equal((await attempt([fileOf(high), '--exclude-database', '20'])).exit, 0)
    const others = await attempt([fileOf(dump), '--exclude-database', '0'])
    assert.deepEqual([others.exit, others.out], [0, 'imported: 1 key\n'])
  })

  it('works with any locale and a relative TMPDIR, and names a TMPDIR that it cannot use', async t => {
    const { env } = process
    t.after(() => {
      process.env = env
    })
    process.env = { ...env, LC_ALL: 'xx_XX.UTF-8' }
    const long = join(directory, 'd'.repeat(100))
    mkdirSync(long)
    for (const [path, expected] of [
      [relative('.', scratch), /^0 /],
      [long, /^1 .*set TMPDIR to a shorter one/],
      [join(directory, 'missing'), /^1 .*set TMPDIR to a writable directory/],
    ] as const) {
      env.TMPDIR = path
      const { exit, err } = await attempt([fileOf(dump), '--keys']).finally(() => {
        env.TMPDIR = scratch
      })
      assert.match(`${exit} ${err}`, expected)
    }
  })

  it('says that a directory is no file', async () => {
    assert.match((await attempt([directory])).err, /is a directory; name the RDB or JSON file in it/)
  })

  it('writes nothing from a file that is truncated, damaged or too new', async () => {
    const changed = (from: RegExp, to: string) =>
      Buffer.from(dump.toString('latin1').replace(from, to), 'latin1')
    for (const [content, reason] of [
      [dump.subarray(0, -12), /short read|unexpected EOF/i],
      [changed(/login/, 'logon'), /checksum|CRC/],
      [changed(/^.{9}/, 'REDIS0999'), /format version 999/],
    ] as const) {
      const { exit, err } = await attempt([fileOf(content)])
      assert.equal(exit, 1)
      assert.match(err, /export of monday: redis-server cannot load it: /)
      assert.match(err, reason)
    }
    assert.equal(await target.call(['DBSIZE']), 0)
  })

  it('says what to install, and tries valkey-server if redis-server is missing or fails', async () => {
    const bin = join(directory, 'bin')
    mkdirSync(bin)
    const { exit, err } = await attempt([fileOf(dump)], bin)
    assert.equal(exit, 1)
    assert.match(err, /it is an RDB file, and reading it needs redis-server or valkey-server on the PATH/)

    const real = execFileSync('sh', ['-c', 'command -v redis-server'], { encoding: 'utf8' }).trim()
    symlinkSync(real, join(bin, 'valkey-server'))
    assert.equal((await attempt([fileOf(dump)], bin)).out, 'imported: 4 keys\n')
    writeFileSync(join(bin, 'redis-server'), '#!/bin/sh\nexit 1\n', { mode: 0o755 })
    assert.equal((await attempt([fileOf(dump), '--overwrite'], bin)).out, 'imported: 4 keys\n')
  })

  it('uses a server that only this user can reach, and stops it when the import fails', async () => {
    const signal = new AbortController().signal
    let closed: Promise<unknown> | undefined
    const run = withRdbServer(
      { name: 'dump', data: fileOf(dump) },
      { path: process.env.PATH, signal },
      async ({ local }) => {
        assert.equal(statSync(dirname(local!.path)).mode & 0o777, 0o700)
        const socket = connect(local!.path)
        socket.write('CONFIG GET port\r\n')
        assert.match(String(await once(socket, 'data')), /port\r\n\$1\r\n0\r\n$/)
        closed = new Promise(resolve => socket.on('error', resolve).on('close', resolve))
        throw new Error('the cluster is down')
      },
    )
    await assert.rejects(run, /the cluster is down/)
    await closed
    assert.deepEqual(readdirSync(scratch), [])
  })

  it('stops the server and removes its directory when the importing process is killed', async t => {
    const module = new URL('../../../../src/backup/import/redis/rdb-server.ts', import.meta.url)
    const program = `const { withRdbServer } = await import(${JSON.stringify(module)})
      const options = { path: process.env.PATH, signal: new AbortController().signal }
      await withRdbServer({ name: 'dump', data: process.argv[1] }, options, ({ local }) => {
        process.stdout.write(local.path)
        return new Promise(() => {})
      })`
    const flags = ['--import', 'tsx', '--input-type', 'module', '--eval', program]
    const importer = spawn(process.execPath, [...flags, fileOf(dump)], {
      stdio: ['ignore', 'pipe', 'inherit'],
    })
    t.after(() => importer.kill('SIGKILL'))
    const path = String(await once(importer.stdout, 'data'))
    const socket = connect(path).on('error', () => {})
    t.after(() => socket.end('SHUTDOWN NOSAVE\r\n'))
    await once(socket.resume(), 'connect')

    importer.kill('SIGKILL')
    await eventually('the server has exited', 30_000, () => socket.closed)
    await eventually('its directory is removed', 30_000, () => !existsSync(dirname(path)))
  })
})
