import assert from 'node:assert/strict'
import { spawn } from 'node:child_process'
import { randomBytes } from 'node:crypto'
import { once } from 'node:events'
import { mkdtemp, readdir, readFile, rename, rm, stat, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { Readable } from 'node:stream'
import { text } from 'node:stream/consumers'
import { after, before, describe, it } from 'node:test'
import { openArchive, unpack } from '../../../src/backup/format/tar.ts'
import { sharedThreads } from '../../../src/backup/objects/file-calls.ts'
import { type Client, connect } from '../../../src/client/entry.ts'
import { LmdbStateStore } from '../../../src/storage/state/lmdb/lmdb-state.ts'
import { type Cluster, startCluster } from '../../../src/testing.ts'
import { backupSubcommand } from '../../../src/tools/cli/backup/backup.ts'
import { runCli } from '../../../src/tools/cli/core/cli.ts'
import { compiledMain } from '../../support/program.ts'
import { fakeShell } from '../../tools/cli/fake-cluster.ts'
import { linesIn } from '../backup-lines.ts'
import { manifestIn, replaceManifest } from '../manifests.ts'

const subcommands = [
  backupSubcommand(async directory => new LmdbStateStore({ directory, isTemporary: true })),
]

describe('a backup', () => {
  let cluster: Cluster
  let client: Client
  let baseDir: string
  before(async () => {
    baseDir = await mkdtemp(join(tmpdir(), 'roundhouse-backup-'))
    cluster = await startCluster({ nodes: 1, shardCount: 4 })
    client = await connect(cluster.addresses)
  })
  after(async () => {
    await client?.close()
    await cluster?.stop()
    await rm(baseDir, { recursive: true, force: true })
  })

  const run = async (...args: string[]) => {
    const shell = fakeShell({ ROUNDHOUSE_NODE: cluster.addresses[0]! })
    const exit = await runCli([...args, '--full-speed'], shell, subcommands)
    return { exit, out: shell.stdout.text(), err: shell.stderr.text() }
  }
  const linesOf = async (directory: string): Promise<Record<string, unknown>[]> =>
    (await linesIn(directory)).map(line => JSON.parse(line))

  it('contains every write acknowledged before it started, and passes verification', async () => {
    const directory = join(baseDir, 'first')
    for (let i = 0; i < 200; i++) await client.set(`key:${i}`, `value ${i}`)
    await client.run('HSET', 'hash', 'a\u2028b', '1')
    await client.run('ZADD', 'scores', 'inf', 'top', '0.1', 'tenth')
    await client.streams.create('orders', { partitions: 2 })
    await client.produce('orders', ['one', 'two', 'three'], { partition: 1 })
    const { exit, out, err } = await run('backup', directory)
    assert.equal(exit, 0, err)
    assert.match(out, /^backed up: 202 keys, 3 records of 1 stream, 0 groups; 4 shards/)
    assert.deepEqual((await readdir(directory)).sort(), [
      'manifest.json',
      ...[0, 1, 2, 3].map(shard => `shard-000${shard}.blocks`),
    ])
    const lines = await linesOf(directory)
    const find = (key: string) => lines.find(line => line.key === key)
    assert.deepEqual(find('key:7'), { key: 'key:7', type: 'string', value: 'value 7' })
    assert.deepEqual(find('hash')?.value, [['a\u2028b', '1']])
    assert.deepEqual(find('scores')?.value, [
      ['tenth', '0.1'],
      ['top', 'inf'],
    ])
    assert.deepEqual(
      lines.filter(line => line.offset !== undefined).map(({ offset, value }) => [offset, value]),
      [
        [0, 'one'],
        [1, 'two'],
        [2, 'three'],
      ],
    )
    assert.equal((await run('backup', 'verify', directory)).exit, 0)
  })

  it('captures each shard at a single point in time under concurrent writes', async () => {
    const directory = join(baseDir, 'busy')
    let isWriting = true
    let written = 0
    const writing = (async () => {
      for (let i = 1; isWriting; i++) {
        const value = String(i)
        await client.atomic([
          ['SET', '{pair}a', value],
          ['SET', '{pair}b', value],
        ])
        written = i
      }
    })()
    const before = written
    const { exit, err } = await run('backup', directory)
    isWriting = false
    await writing
    assert.equal(exit, 0, err)
    const [one, other] = (await linesOf(directory)).filter(({ key }) => /^\{pair\}/.test(String(key)))
    assert.equal(one?.value, other?.value)
    assert.ok(Number(one?.value) >= before && written > Number(one?.value))
  })

  it('runs to completion in a process that nothing else keeps alive', {
    skip: compiledMain === null,
  }, async () => {
    const args = [compiledMain!, 'backup', join(baseDir, 'process'), '--node', cluster.addresses[0]!]
    const child = spawn(process.execPath, args, { stdio: 'ignore' })
    assert.deepEqual(await once(child, 'exit'), [0, null])
  })

  it('captures all shards at one point in time on request, and reports how long writes were paused', async () => {
    const directory = join(baseDir, 'cut')
    let isWriting = true
    // Each write starts after the previous one is acknowledged, so a consistent backup contains a prefix of them.
    const writing = (async () => {
      for (let i = 0; isWriting; i++) await client.set(`chain:${i}`, String(i))
    })()
    const { exit, out, err } = await run('backup', directory, '--barrier')
    isWriting = false
    await writing
    assert.equal(exit, 0, err)
    assert.match(out, /writes were held for \d+ ms/)
    const chain = (await linesOf(directory)).flatMap(({ key, value }) =>
      /^chain:/.test(String(key)) ? [Number(value)] : [],
    )
    assert.ok(chain.length > 0)
    assert.equal(Math.max(...chain), chain.length - 1)
  })

  it('reuses unchanged data from an earlier backup', async () => {
    const [old, directory] = [join(baseDir, 'monday'), join(baseDir, 'tuesday')]
    assert.equal((await run('backup', old)).exit, 0)
    await client.set('changed', '1')
    assert.equal((await run('backup', directory, '--since', old)).exit, 0)
    const of = async (name: string) => (await manifestIn(name)).shards
    const [before, after] = [await of(old), await of(directory)]
    const changed = after.filter(({ index }, i) => index !== before[i]!.index)
    assert.equal(changed.length, 1)
    const { ino } = await stat(join(directory, after.find(each => !changed.includes(each))!.file))
    assert.ok(
      (await Promise.all(before.map(({ file }) => stat(join(old, file))))).some(each => each.ino === ino),
    )
    await rm(old, { recursive: true })
    assert.equal((await run('backup', 'verify', directory)).exit, 0)
    assert.ok((await linesOf(directory)).some(({ key }) => key === 'changed'))
  })

  it('streams through a pipe, and a partial archive is not accepted as complete', async () => {
    const shell = fakeShell({ ROUNDHOUSE_NODE: cluster.addresses[0]! })
    assert.equal(await runCli(['backup', '-'], shell, subcommands), 0)
    assert.match(shell.stderr.text(), /^backed up: /)
    const archive = shell.stdout.bytes()
    const verify = async (bytes: Buffer) => {
      const reader = fakeShell({}, false, Readable.from([bytes]))
      const exit = await runCli(['backup', 'verify', '-'], reader, subcommands)
      return { exit, text: reader.stdout.text() + reader.stderr.text() }
    }
    assert.deepEqual([(await verify(archive)).exit, archive.length % 512], [0, 0])
    for (let i = 0; i < 20; i++) {
      const { exit, text } = await verify(archive.subarray(0, Math.floor((archive.length * i) / 20)))
      assert.equal(exit, 1, `${i} of 20 parts`)
      assert.match(text, /truncated/)
    }
    assert.equal((await verify(archive.subarray(0, -1))).exit, 1)
    // The first file of a tar archive starts at byte 512.
    const damaged = Buffer.from(archive)
    damaged[600]! ^= 4
    assert.match((await verify(damaged)).text, /(^|\s)-\/shard-000\d\.blocks/)
    const tar = spawn('tar', ['t'], { stdio: ['pipe', 'pipe', 'inherit'] })
    tar.stdin.end(archive)
    const names = await text(tar.stdout)
    assert.match(names, /^(shard-000\d\.blocks\n){4}manifest\.json\n$/)
  })

  it('is rejected with the name of the file that has a flipped bit', async () => {
    const directory = join(baseDir, 'flipped')
    assert.equal((await run('backup', directory)).exit, 0)
    for (const name of await readdir(directory)) {
      const path = join(directory, name)
      const whole = await readFile(path)
      const damaged = Buffer.from(whole)
      damaged[damaged.length >> 1]! ^= 4
      await writeFile(path, damaged)
      const { exit, out, err } = await run('backup', 'verify', directory)
      assert.equal(exit, 1, name)
      assert.match(out + err, new RegExp(name.replaceAll('.', '\\.')))
      await writeFile(path, whole)
    }
    assert.equal((await run('backup', 'verify', directory)).exit, 0)
  })

  it('is invalid when interrupted, and resumes with the missing shards', async () => {
    const directory = join(baseDir, 'interrupted')
    assert.equal((await run('backup', directory)).exit, 0)
    const manifest = await manifestIn(directory)
    await replaceManifest(directory, 'unfinished.json', {
      ...manifest,
      finished: null,
      streams: [],
      shards: manifest.shards.slice(0, 2),
    })
    await rm(join(directory, 'manifest.json'))
    await rm(join(directory, manifest.shards[3]!.file))
    assert.match((await run('backup', 'verify', directory)).err, /interrupted with 2 of 4 shards done/)
    const written = () =>
      Promise.all(manifest.shards.slice(0, 3).map(each => stat(join(directory, each.file))))
    const before = await written()
    assert.equal((await run('backup', directory)).exit, 0)
    const resumed = await manifestIn(directory)
    assert.deepEqual(resumed.shards.slice(0, 2), manifest.shards.slice(0, 2))
    const isSame = (await written()).map(({ mtimeMs }, i) => mtimeMs === before[i]!.mtimeMs)
    assert.deepEqual(isSame, [true, true, false])
    assert.equal((await run('backup', 'verify', directory)).exit, 0)
  })

  it('is rejected as an archive that is truncated at any point', async () => {
    const pieces: Uint8Array[] = []
    const directory = join(baseDir, 'first')
    const writer = await openArchive(async piece => void pieces.push(piece))
    for (const name of await readdir(directory)) await writer.add(directory, name)
    await writer.finish()
    const archive = Buffer.concat(pieces)
    async function* upTo(length: number) {
      yield archive.subarray(0, length)
    }
    await unpack(upTo(archive.length), baseDir, () => false)
    for (let length = 0; length < archive.length; length += 64)
      await assert.rejects(
        unpack(upTo(length), baseDir, () => false),
        { code: 'CORRUPT' },
      )
  })

  it('is rejected after an interruption at any file, and can then be completed', async () => {
    const directory = join(baseDir, 'cut-off')
    assert.equal((await run('backup', directory)).exit, 0)
    const whole = await linesOf(directory)
    for (let done = 0; done <= 4; done++) {
      const manifest = await manifestIn(directory)
      await rename(join(directory, 'manifest.json'), join(directory, 'manifest.json.new'))
      if (done > 0)
        await replaceManifest(directory, 'unfinished.json', {
          ...manifest,
          finished: null,
          shards: manifest.shards.slice(0, done),
        })
      for (const { file } of manifest.shards.slice(done)) {
        await rm(join(directory, file))
        await writeFile(join(directory, `${file}.new`), 'the beginning')
      }
      assert.equal((await run('backup', 'verify', directory)).exit, 1)
      assert.equal((await run('backup', directory)).exit, 0)
      assert.deepEqual([await linesOf(directory), (await readdir(directory)).length], [whole, 5])
    }
  })

  it('writes, as JSON lines, only the records appended since an earlier backup, and no trimmed ones', async () => {
    await client.streams.create('long', { partitions: 1 })
    const produce = (count: number) => client.produce('long', Array(count).fill('x'.repeat(10_000)))
    let day = 0
    const dayOf = (number: number) => join(baseDir, `day-${number}`)
    /** Returns the record files of the next backup, and whether each is shared with the previous day's. */
    const next = async (start: number, end: number) => {
      const since = day === 0 ? [] : ['--since', dayOf(day)]
      const directory = dayOf(++day)
      assert.equal((await run('backup', directory, '--format', 'jsonl', ...since)).exit, 0)
      assert.equal((await run('backup', 'verify', directory)).exit, 0)
      const offsets = (await linesOf(directory)).flatMap(({ stream, offset }) =>
        stream === 'long' ? (offset ?? []) : [],
      )
      assert.deepEqual(
        offsets,
        Array.from({ length: end - start }, (_, i) => start + i),
      )
      const ranges = (await manifestIn(directory)).shards.flatMap(each => each.ranges ?? [])
      const links = await Promise.all(ranges.map(({ file }) => stat(join(directory, file))))
      return ranges.map(({ from, to }, i) => `${from}-${to} ${links[i]!.nlink > 1 ? 'shared' : 'new'}`)
    }
    await produce(40)
    assert.deepEqual(await next(0, 40), ['0-40 new'])
    await produce(40)
    assert.deepEqual(await next(0, 80), ['0-40 shared', '40-80 new'])
    await produce(2)
    await client.streams.truncate('long', { partition: 0, before: 35 })
    assert.deepEqual(await next(35, 82), ['40-80 shared'])
    const file = (await readdir(dayOf(day))).find(name => name.startsWith('records-'))!
    await writeFile(join(dayOf(day), file), 'rotten')
    assert.ok((await run('backup', 'verify', dayOf(day))).out.includes(file))
    assert.deepEqual(await next(35, 82), ['35-82 new'])
    await client.streams.delete('long')
  })

  it('links the start of a record file from an earlier backup, unless that differs or is damaged', async () => {
    await client.streams.create('grown', { partitions: 1 })
    const values: string[] = []
    const produce = (count: number) => {
      values.push(...Array.from({ length: count }, () => randomBytes(7_500).toString('base64')))
      return client.produce('grown', values.slice(-count))
    }
    let week = 0
    const weekOf = (number: number) => join(baseDir, `week-${number}`)
    const piecesOf = async (directory: string) => {
      const manifest = await manifestIn(directory)
      const { id } = manifest.streams.find(({ name }) => name === 'grown')!
      const parts = manifest.shards.flatMap(({ snapshot }) => snapshot!.parts)
      return { manifest, pieces: parts.find(({ name }) => name.startsWith(`log.${id}.`))!.pieces! }
    }
    const next = async () => {
      const since = week === 0 ? [] : ['--since', weekOf(week)]
      const directory = weekOf(++week)
      assert.equal((await run('backup', directory, ...since)).exit, 0)
      assert.equal((await run('backup', 'verify', directory)).exit, 0)
      const records = (await linesOf(directory)).filter(line => line.stream === 'grown' && 'offset' in line)
      assert.deepEqual(
        records.map(({ value }) => value),
        values,
      )
      const { pieces } = await piecesOf(directory)
      const links = await Promise.all(pieces.map(({ file }) => stat(join(directory, file))))
      return links.map(({ nlink }) => (nlink > 1 ? 'shared' : 'new'))
    }
    // All records fit into the first segment.
    await produce(50)
    assert.deepEqual(await next(), ['new'])
    await produce(40)
    assert.deepEqual(await next(), ['shared', 'new'])
    await produce(2)
    assert.deepEqual(await next(), ['shared', 'shared'])
    await writeFile(join(weekOf(week), (await piecesOf(weekOf(week))).pieces[1]!.file), 'damaged')
    assert.deepEqual(await next(), ['shared', 'new'])
    // The file of another replica has the same name and other bytes.
    const { manifest, pieces } = await piecesOf(weekOf(week))
    Object.assign(pieces[1]!, { crc: (pieces[1]!.crc ^ 1) >>> 0 })
    await replaceManifest(weekOf(week), 'manifest.json', manifest)
    await produce(1)
    assert.deepEqual(await next(), ['new'])
    assert.equal((await run('backup', 'verify', weekOf(week - 1))).exit, 0)
    await client.streams.delete('grown')
  })

  it('reports a full disk, and resumes once there is space', async t => {
    const directory = join(baseDir, 'full-disk')
    const { call } = sharedThreads
    const full = Object.assign(new Error('ENOSPC: no space left on device'), { code: 'ENOSPC' })
    const { mock } = t.mock.method(sharedThreads, 'call', (...args: Parameters<typeof call>) =>
      String(args[1]).includes('shard-0003') ? Promise.reject(full) : call(...args),
    )
    const { exit, err } = await run('backup', directory)
    mock.restore()
    assert.equal(exit, 1)
    assert.match(err, /full-disk: there is no space for the backup \(ENOSPC.*free some and run it again/)
    assert.equal((await run('backup', 'verify', directory)).exit, 1)
    assert.equal((await run('backup', directory)).exit, 0)
    assert.equal((await run('backup', 'verify', directory)).exit, 0)
  })

  it('is rejected if it has the rows of a later release', async () => {
    const directory = join(baseDir, 'later')
    assert.equal((await run('backup', directory)).exit, 0)
    const manifest = await manifestIn(directory)
    await replaceManifest(directory, 'manifest.json', {
      ...manifest,
      feature_level: manifest.feature_level! + 1,
    })
    assert.match((await run('backup', 'verify', directory)).err, /feature level \d+.*use a newer release/)
  })

  it('does not touch a directory that holds a complete backup or unrelated files', async () => {
    const other = join(baseDir, 'other')
    assert.match((await run('backup', join(baseDir, 'first'))).err, /already contains a complete backup/)
    assert.equal((await run('backup', other)).exit, 0)
    await rm(join(other, 'manifest.json'))
    await writeFile(join(other, 'notes.txt'), 'mine')
    assert.match((await run('backup', other)).err, /contains other files/)
  })
})
