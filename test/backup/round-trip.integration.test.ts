/** Whatever a command exports, its counterpart imports unchanged. Both sides are read with the client, never with an export. */
import assert from 'node:assert/strict'
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { after, before, describe, it } from 'node:test'
import { gzipSync } from 'node:zlib'
import fc from 'fast-check'
import { type Client, connect } from '../../src/client/entry.ts'
import { geoFormats } from '../../src/client/geo/export.ts'
import { type Cluster, startCluster } from '../../src/testing.ts'
import { runSubcommand } from '../operations/subcommand.ts'

/** Text that means something in JSON, CSV or one of our own encodings. */
const awkward = [
  ...'\r|\n|\r\n|\0|\t| |"|\'|\\|,|;|=|-|\ufeff|\u2028|\u001e|\ufffd|😀|é|0|7|1e3|007|null|{}|[|__proto__'.split(
    '|',
  ),
  ...['base64:', 'base64:YQ==', '{"base64":"YQ=="}', '\\ud800', 'total', '|'],
]
const text = fc.array(fc.constantFrom(...awkward), { maxLength: 3 }).map(parts => parts.join(''))
const bytes = fc.oneof(
  text.map(each => Buffer.from(each)),
  fc.string({ unit: 'binary' }).map(each => Buffer.from(each)),
  fc.uint8Array().map(each => Buffer.from(each)),
  fc.uint8Array({ minLength: 1 }).map(end => Buffer.concat([Buffer.alloc(512, 'x'), end])),
)
const name = bytes.filter(each => each.length > 0)
const some = <Item>(item: fc.Arbitrary<Item>) => fc.array(item, { minLength: 1, maxLength: 5 })
const score = fc.double({ noNaN: true }).map(each => String(each).replace('Infinity', 'inf'))
const pairs = some(fc.tuple(bytes, bytes)).map(each => each.flat())

/** A command that creates a key, without that key. */
const creation = fc.oneof(
  bytes.map(value => ['SET', value]),
  pairs.map(each => ['HSET', ...each]),
  some(bytes).map(each => ['RPUSH', ...each]),
  some(bytes).map(each => ['SADD', ...each]),
  some(fc.tuple(score, bytes)).map(each => ['ZADD', ...each.flat()]),
  pairs.map(each => ['XADD', '5-1', ...each]),
)
const reads: Readonly<Record<string, readonly string[]>> = {
  string: ['GET'],
  hash: ['HGETALL'],
  list: ['LRANGE', '0', '-1'],
  set: ['SMEMBERS'],
  zset: ['ZRANGE', '0', '-1', 'WITHSCORES'],
  stream: ['XRANGE', '-', '+'],
}

const record = fc.record(
  {
    value: bytes,
    key: bytes,
    headers: fc.array(fc.tuple(fc.oneof(text, fc.constantFrom('a', 'b', '1')), fc.option(bytes)), {
      maxLength: 4,
    }),
    type: fc.nat(0xffff_ffff),
    producerTimestampMs: fc.nat(),
  },
  { requiredKeys: ['value'] },
)
/** Adding 0 turns -0 into 0, which is the same position. */
const degrees = (max: number) => fc.double({ min: -max, max, noNaN: true }).map(each => each + 0)
const position = fc.record({ latitude: degrees(90), longitude: degrees(180) })

const sample = <Item>(item: fc.Arbitrary<Item>, numRuns: number) => fc.sample(item, { seed: 1, numRuns })
const distinct = (names: Buffer[]) => [...new Map(names.map(each => [each.toString('hex'), each])).values()]
const keys = distinct(sample(name, 300))
const ids = distinct([...awkward.map(each => Buffer.from(each)), ...sample(name, 300)])
const records = sample(record, 300)

describe('arbitrary bytes', () => {
  const directory = mkdtempSync(join(tmpdir(), 'roundhouse-round-trip-'))
  let clusters: Cluster[] = []
  let from: Client<Buffer>
  let to: Client<Buffer>
  before(async () => {
    clusters = await Promise.all([2, 4].map(shardCount => startCluster({ nodes: 1, shardCount })))
    from = (await connect(clusters[0]!.addresses)).buffers
    to = (await connect(clusters[1]!.addresses)).buffers
    await Promise.all(
      sample(creation, keys.length).map(async ([command, ...args], i) => {
        await from.run(command as string, keys[i]!, ...args)
        if (i % 3 === 0) await from.run('PEXPIREAT', keys[i]!, 4_000_000_000_000 + i)
      }),
    )
    await from.geo.saveAll(
      'fleet',
      sample(position, ids.length).map((each, i) => ({ id: ids[i]!, ...each })),
    )
    await from.streams.create('events')
    await from.produce('events', records)
  })
  after(async () => {
    await Promise.all([from, to].map(each => each?.close()))
    await Promise.all(clusters.map(each => each.stop()))
    rmSync(directory, { recursive: true, force: true })
  })

  async function run(cluster: 0 | 1, ...args: string[]): Promise<string> {
    const { status, stdout, text } = await runSubcommand(args, clusters[cluster]!.addresses, {}, 60_000)
    assert.equal(status, 0, text.slice(-1_000))
    return stdout
  }
  function fileOf(content: string | Buffer): string {
    writeFileSync(join(directory, 'input'), content)
    return join(directory, 'input')
  }

  const keysIn = (client: Client<Buffer>) =>
    Promise.all(
      keys.map(async key => {
        const [command = 'EXISTS', ...args] = reads[String(await client.run('TYPE', key))] ?? []
        return [key, await client.run(command, key, ...args), await client.run('PEXPIRETIME', key)]
      }),
    )
  async function objectsIn(client: Client<Buffer>, namespace: string) {
    const found = []
    for await (const each of client.geo.within(namespace, {
      box: { south: -90, west: -180, north: 90, east: 180 },
    }))
      found.push(each)
    assert.equal(found.length, ids.length)
    return found.sort((a, b) => Buffer.compare(a.id, b.id))
  }
  async function recordsIn(client: Client<Buffer>, stream: string) {
    const found = []
    for await (const { stream: _, timestampMs, ...each } of client.consume(stream, { from: 'earliest' }))
      if (found.push(each) === records.length) break
    return found
  }

  const exports: Readonly<Record<string, () => Promise<string>>> = {
    'standard output': async () => fileOf(await run(0, 'export')),
    'a file': async () => {
      await run(0, 'export', '--file', join(directory, 'lines'))
      return join(directory, 'lines')
    },
    'a backup, compressed': async () => {
      await run(0, 'backup', join(directory, 'backup'))
      return fileOf(gzipSync(await run(0, 'export', '--from', join(directory, 'backup'))))
    },
    'a JSON array': async () => fileOf(`[${(await run(0, 'export')).trimEnd().replaceAll('\n', ',')}]`),
  }
  for (const [form, exported] of Object.entries(exports))
    it(`survive export and import: ${form}`, async () => {
      await to.flushall()
      await to.run('GEO.DROP', 'fleet')
      await run(1, 'import', await exported())
      assert.deepEqual(await keysIn(to), await keysIn(from))
      assert.equal(await to.dbsize(), keys.length)
      assert.deepEqual(await objectsIn(to, 'fleet'), await objectsIn(from, 'fleet'))
      assert.deepEqual(await recordsIn(to, 'events'), await recordsIn(from, 'events'))
      await to.streams.delete('events')
    })

  for (const format of geoFormats)
    it(`survive geo export and geo import: ${format}`, async () => {
      const exported = await run(0, 'geo', 'export', 'fleet', '--format', format)
      await run(1, 'geo', 'import', format, '--file', fileOf(exported))
      assert.deepEqual(await objectsIn(to, format), await objectsIn(from, 'fleet'))
    })

  it('survive the geo files of a client that reads text', async t => {
    const client = await connect(clusters[0]!.addresses)
    t.after(() => client.close())
    let exported = ''
    for await (const part of client.geo.export('fleet')) exported += part
    await to.geo.import('client', exported)
    assert.deepEqual(await objectsIn(to, 'client'), await objectsIn(from, 'fleet'))
  })

  it('survive consume -o json and produce --json', async () => {
    await to.streams.create('produced')
    await run(
      1,
      'produce',
      'produced',
      '--json',
      '--file',
      fileOf(await run(0, 'consume', 'events', '-o', 'json')),
    )
    assert.deepEqual(await recordsIn(to, 'produced'), await recordsIn(from, 'events'))
  })

  it('survive GET and POST of records', async () => {
    await to.streams.create('posted')
    const lines = await fetch(`http://${clusters[0]!.addresses[0]}/streams/events/records`)
    const response = await fetch(`http://${clusters[1]!.addresses[0]}/streams/posted/records`, {
      method: 'POST',
      headers: { 'content-type': 'application/x-ndjson' },
      body: await lines.arrayBuffer(),
    })
    assert.equal(response.status, 200, await response.text())
    assert.deepEqual(await recordsIn(to, 'posted'), await recordsIn(from, 'events'))
  })
})
