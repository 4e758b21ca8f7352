import assert from 'node:assert/strict'
import { afterEach, beforeEach, describe, it } from 'node:test'
import { Server, ServerCredentials, type ServerUnaryCall, type sendUnaryData, status } from '@grpc/grpc-js'
import { type ConsumeRequest, ConsumeResponse, LogService } from '../../../../src/base/gen/log/v1/log.ts'
import { fromUtf8, toUtf8 } from '../../../../src/base/lib/bytes.ts'
import { decodeStored } from '../../../../src/core/keyspace/streams/record.ts'
import { runCli } from '../../../../src/tools/cli/core/cli.ts'
import { mirrorSubcommand } from '../../../../src/tools/cli/streams/mirror.ts'
import { FakeStreams } from '../../../wire/grpc/fake-streams.ts'
import { type Harness, startServer, until } from '../../../wire/grpc/harness.ts'
import { fakeShell } from '../fake-cluster.ts'

describe('mirror', () => {
  let existing: Harness
  let here: Harness
  /** Node.js prints its warnings to the user's terminal. */
  const warnings: string[] = []
  const onWarning = ({ name }: Error) => warnings.push(name)
  beforeEach(async () => {
    process.on('warning', onWarning)
    existing = await startServer()
    here = await startServer()
  })
  afterEach(async () => {
    await Promise.all([existing.close(), here.close()])
    process.off('warning', onWarning)
    assert.ok(!warnings.splice(0).includes('MaxListenersExceededWarning'))
  })

  const start = (line: string, from = existing.address) => {
    const shell = fakeShell({ ROUNDHOUSE_NODE: here.address })
    const args = [...`mirror --from ${from} ${line}`.trim().split(' '), '--timeout', '30s']
    const ended = runCli(args, shell, [mirrorSubcommand]).then(exit => ({
      exit,
      out: shell.stdout.text(),
      err: shell.stderr.text(),
    }))
    return { shell, ended }
  }
  const run = (line: string, from?: string) => start(line, from).ended

  const produce = (h: Harness, stream: string, partition: number, ...values: string[]) =>
    h.service.streams.produce({
      stream,
      partition,
      session: null,
      timeoutMs: 1_000,
      records: values.map(value => ({
        value: fromUtf8(value),
        key: fromUtf8(`key of ${value}`),
        type: 7,
        headers: [{ name: 'h', value: fromUtf8('1') }],
      })),
    })

  async function create(h: Harness, name: string, partitions: number): Promise<void> {
    const retention = { retentionMs: 60_000, retentionBytes: null }
    await h.service.streams.create({ name, partitions, ...retention, ifMissing: false })
  }

  async function held(h: Harness, stream: string, partition = 0) {
    const location = await h.service.streams.find(stream, partition)
    const { start, end } = await h.service.streams.rangeOf(location)
    const options = { bytesMax: 1 << 20, isLinearizable: true, timeoutMs: 1_000 }
    const { stored } = await h.service.streams.read(location, start, options)
    return { start, end, records: stored.views().map(each => ({ ...decodeStored(each), term: 0 })) }
  }
  const values = async (h: Harness, stream: string) =>
    (await held(h, stream)).records.map(({ value }) => toUtf8(value))

  it('copies the matching streams with their partitions, retention, offsets, times, keys and headers', async () => {
    await create(existing, 'orders', 2)
    await create(existing, 'audit', 1)
    await produce(existing, 'orders', 0, 'a', 'b')
    await produce(existing, 'orders', 1, 'c')
    const { exit, out, err } = await run('--streams ord* --once')
    assert.deepEqual([exit, out], [0, '3 records copied, 1 stream, 2 partitions\n'], err)
    for (const partition of [0, 1])
      assert.deepEqual(await held(here, 'orders', partition), await held(existing, 'orders', partition))
    const [only, ...more] = here.service.streams.list()
    assert.deepEqual([only?.name, only?.retentionMs, more.length], ['orders', 60_000, 0])
  })

  it('describes a stream once per round, however many partitions it has', async () => {
    await create(existing, 'wide', 64)
    for (let partition = 0; partition < 64; partition++) await produce(existing, 'wide', partition, 'a')
    const requested = { there: 0, here: 0 }
    for (const [side, { service }] of Object.entries({ there: existing, here }))
      service.streams.describe = async name => {
        requested[side as keyof typeof requested]++
        return await FakeStreams.prototype.describe.call(service.streams, name)
      }
    const { exit, out, err } = await run('--once')
    assert.deepEqual([exit, out], [0, '64 records copied, 1 stream, 64 partitions\n'], err)
    assert.deepEqual(requested, { there: 2, here: 1 })
  })

  it('resumes where it stopped and copies nothing twice, even with two instances at once', async () => {
    await create(existing, 'orders', 1)
    await produce(existing, 'orders', 0, 'a', 'b')
    await run('--once')
    await produce(existing, 'orders', 0, 'c')
    const runs = await Promise.all([run('--once'), run('--once')])
    assert.deepEqual(
      runs.map(({ exit }) => exit),
      [0, 0],
      runs.map(({ err }) => err).join(''),
    )
    assert.deepEqual(await values(here, 'orders'), ['a', 'b', 'c'])
  })

  it('follows new records until it is stopped', async () => {
    await create(existing, 'orders', 1)
    await produce(existing, 'orders', 0, 'a')
    const { shell, ended } = start('-o json')
    await until('the first is there', async () => (await values(here, 'orders').catch(() => [])).length === 1)
    await produce(existing, 'orders', 0, 'b')
    await until('the second is there', async () => (await values(here, 'orders')).length === 2)
    shell.controller.abort()
    const { exit, out } = await ended
    assert.equal(exit, 0)
    assert.deepEqual(JSON.parse(out), [{ partition: 'orders/0', copied: 2, bytes: 2, end: 2, skipped: 0 }])
  })

  it('fails if the source is still written when the mirror ends', async () => {
    await create(existing, 'orders', 1)
    const { streams } = existing.service
    streams.describe = async name => {
      await produce(existing, 'orders', 0, 'a')
      return await FakeStreams.prototype.describe.call(streams, name)
    }
    for (const line of ['--once', '']) {
      const { shell, ended } = start(line)
      if (line === '') shell.controller.abort()
      const { exit, err } = await ended
      assert.match(`${exit} ${err}`, /^1 .*not mirrored: .*still changing, such as partition orders\/0/s)
    }
  })

  it('starts at the first offset of the source, and rejects a later gap', async () => {
    await create(existing, 'orders', 1)
    await produce(existing, 'orders', 0, 'a', 'b', 'c')
    await existing.service.streams.truncate('orders', 0, 2)
    assert.equal((await run('--once')).exit, 0)
    assert.deepEqual([(await held(here, 'orders')).start, await values(here, 'orders')], [2, ['c']])
    await produce(existing, 'orders', 0, 'd', 'e')
    await existing.service.streams.truncate('orders', 0, 4)
    const rejected = await run('--once')
    assert.equal(rejected.exit, 1)
    assert.match(
      rejected.err,
      /orders\/0 cannot be mirrored: the source deleted records 3 to 3 before.*--skip-gaps/,
    )
    assert.deepEqual(await values(here, 'orders'), ['c'])
    const dryRun = await run('--dry-run')
    assert.match(
      `${dryRun.exit} ${dryRun.err}`,
      /^1 .*not mirrored: stream orders: .*deleted records 3 to 3/s,
    )
  })

  it('does not touch a stream that is not a copy of the source', async () => {
    await create(existing, 'orders', 1)
    await create(here, 'orders', 1)
    await produce(existing, 'orders', 0, 'a', 'b')
    await produce(here, 'orders', 0, 'x')
    assert.match((await run('--once')).err, /orders\/0 cannot be mirrored:.*record 0 differs/)
    await produce(here, 'orders', 0, 'y', 'z')
    assert.match((await run('--once')).err, /it ends at 3 here but at 2 at the source/)
    await create(here, 'audit', 2)
    await create(existing, 'audit', 1)
    assert.match((await run('--once --streams audit')).err, /2 partitions here but 1 at the source/)
    assert.equal((await held(here, 'orders')).end, 3)
  })

  it('copies the other streams if one fails, and exits with status 1', async () => {
    for (const name of ['audit', 'orders']) await create(existing, name, 1)
    await create(here, 'audit', 2)
    await produce(existing, 'orders', 0, 'a')
    const { exit, err } = await run('--once')
    assert.match(`${exit} ${err}`, /^1 .*not mirrored: stream audit: .*2 partitions here/s)
    assert.deepEqual(await values(here, 'orders'), ['a'])
  })

  it('stops if the source stream is recreated under the same name', async () => {
    await create(existing, 'orders', 1)
    await produce(existing, 'orders', 0, 'a')
    const { streams } = existing.service
    const { find } = streams
    // The stream is recreated before any call that refers to it by ID.
    streams.find = async (name, partition, id = 0) => await find.call(streams, name, partition, id && id + 1)
    const { exit, err } = await run('--once')
    assert.deepEqual(
      [exit, /orders\/0 cannot be mirrored: it was deleted and recreated/.test(err)],
      [1, true],
      err,
    )
  })

  it('reports a missing stream and a missing --from', async () => {
    assert.match((await run('--once --streams nope')).err, /no such stream: nope/)
    const shell = fakeShell({ ROUNDHOUSE_NODE: here.address })
    assert.equal(await runCli(['mirror'], shell, [mirrorSubcommand]), 2)
    assert.match(shell.stderr.text(), /--from is missing/)
  })

  it('copies a legacy log that has no streams or timestamps, using only the original fields', async () => {
    const log = ['one', 'two', 'three']
    const plain = await plainLogServer(log)
    try {
      const dryRun = await run('--dry-run', plain.address)
      assert.match(`${dryRun.exit} ${dryRun.out}`, /^0 stream default: 1 partition/, dryRun.err)
      const { exit, out, err } = await run('--once --streams default', plain.address)
      assert.deepEqual([exit, out], [0, '3 records copied, 1 stream, 1 partition\n'], err)
      assert.deepEqual(await values(here, 'default'), log)
      log.push('four')
      await run('--once', plain.address)
      assert.deepEqual(await values(here, 'default'), log)
    } finally {
      plain.close()
    }
  })

  it('batches the records that a legacy log sends one by one', async () => {
    const log = Array.from({ length: 500 }, (_, i) => `r${i}`)
    const plain = await plainLogServer(log)
    const { streams } = here.service
    const { copy } = FakeStreams.prototype
    let calls = 0
    streams.copy = async (...request) => {
      calls++
      return copy.apply(streams, request)
    }
    try {
      const { exit, out, err } = await run('--once --streams default', plain.address)
      assert.deepEqual([exit, out], [0, '500 records copied, 1 stream, 1 partition\n'], err)
      assert.deepEqual(await values(here, 'default'), log)
      assert.ok(calls <= 10, `${calls} appends`)
    } finally {
      plain.close()
    }
  })

  it('follows the other partitions while one is unavailable', async () => {
    await create(existing, 'orders', 40)
    const { streams } = existing.service
    streams.describe = async name => {
      const described = await FakeStreams.prototype.describe.call(streams, name)
      const partitions = described.partitions.map((each, i) =>
        i === 0 ? { ...each, error: 'no leader' } : each,
      )
      return { ...described, partitions }
    }
    const { shell, ended } = start('')
    for (const [i, value] of ['a', 'b'].entries()) {
      await produce(existing, 'orders', 39, value)
      await until(
        'it is there',
        async () => (await held(here, 'orders', 39).catch(() => null))?.end === i + 1,
      )
    }
    // The drain needs every partition.
    streams.describe = FakeStreams.prototype.describe
    shell.controller.abort()
    const { exit, out, err } = await ended
    assert.deepEqual([exit, out], [0, '2 records copied, 1 stream, 40 partitions\n'], err)
  })

  it('stops with the reason if a legacy log no longer has the last copied record', async () => {
    for (const code of [status.OUT_OF_RANGE, 404 as status]) {
      const log: (string | undefined)[] = ['one', 'two']
      const plain = await plainLogServer(log, code)
      try {
        assert.equal((await run('--once', plain.address)).exit, 0)
        log[1] = undefined
        const { exit, err } = await run('', plain.address)
        assert.equal(exit, 1, err)
        assert.match(err, /default\/0.*the source does not have record 1, the last one here/)
      } finally {
        plain.close()
      }
    }
  })
})

/** A legacy log server. Its records have only a value and an offset. */
async function plainLogServer(
  log: readonly (string | undefined)[],
  outOfRange: status = status.OUT_OF_RANGE,
) {
  const server = new Server()
  const { consume } = LogService
  const recordAt = (offset: number) => {
    const value = log[offset]
    return value === undefined
      ? null
      : ConsumeResponse.fromPartial({ record: { value: Buffer.from(value), offset: BigInt(offset) } })
  }
  const handlers = {
    consume: (
      call: ServerUnaryCall<ConsumeRequest, ConsumeResponse>,
      done: sendUnaryData<ConsumeResponse>,
    ) => {
      const found = recordAt(Number(call.request.offset))
      if (found === null) done({ code: outOfRange, details: 'offset out of range' })
      else done(null, found)
    },
  }
  server.addService({ consume } as never, handlers as never)
  const port = await new Promise<number>((resolve, reject) =>
    server.bindAsync('127.0.0.1:0', ServerCredentials.createInsecure(), (error, found) =>
      error === null ? resolve(found) : reject(error),
    ),
  )
  return {
    address: `127.0.0.1:${port}`,
    close: () => server.forceShutdown(),
  }
}
