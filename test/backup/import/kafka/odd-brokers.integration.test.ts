/** `import kafka://` with responses that Kafka can send and Roundhouse does not. */
import '../../../support/simulated-time.ts'
import assert from 'node:assert/strict'
import { it, type TestContext } from 'node:test'
import { Brokers } from '../../../../src/backup/import/kafka/brokers.ts'
import { RoundhouseError } from '../../../../src/base/errors.ts'
import { errorCodes } from '../../../../src/wire/kafka/errors.ts'
import { batchOf } from '../../../wire/kafka/records/batches.ts'
import type { start } from '../cluster/pair.ts'
import { batchAtOffset, withTimes } from './logs.ts'
import { pairOf } from './pair.ts'

/** Lets `change` replace the responses to one kind of request. */
function intercept<Request>(t: TestContext, api: string, change: (request: Request) => object | undefined) {
  for (const method of ['call', 'callAny'] as const) {
    const original = Brokers.prototype[method] as (...args: unknown[]) => Promise<unknown>
    const replacement = async function (this: Brokers, ...args: unknown[]) {
      const [{ name }, request] = args.slice(-2) as [{ name: string }, Request]
      return (name === api ? change(request) : undefined) ?? (await original.apply(this, args))
    }
    Object.assign(Brokers.prototype, { [method]: replacement })
    t.after(() => Object.assign(Brokers.prototype, { [method]: originals[method] }))
  }
}

const originals = { call: Brokers.prototype.call, callAny: Brokers.prototype.callAny }

/** `recordsAt` returns undefined to leave the response to the source. */
function interceptFetches(t: TestContext, recordsAt: (offset: number) => Buffer | undefined) {
  intercept<{ topics: { partitions: { fetchOffset: number }[] }[] }>(t, 'Fetch', ({ topics }) => {
    const records = recordsAt(topics[0]!.partitions[0]!.fetchOffset)
    return (
      records && { errorCode: 0, topics: [{ partitions: [{ errorCode: 0, records, lastStableOffset: 3 }] }] }
    )
  })
}

/** Runs `work` after the first copy, while no wave of the import gets past its first request. */
async function duringOutage(t: TestContext, following: ReturnType<typeof start>, work: () => Promise<void>) {
  await following.prints(/^following/m)
  let isDown = true
  intercept(t, 'DescribeConfigs', () => {
    if (isDown) throw new RoundhouseError('UNREACHABLE', { address: 'broker', why: 'closed' })
    return undefined
  })
  await following.prints(/^retrying/m)
  await work()
  isDown = false
}

async function threeRecords(t: TestContext, configs = {}) {
  const pair = await pairOf(t)
  await pair.source.create('t', configs)
  await pair.source.send('t', batchOf(['a', 'b', 'c'].map(key => ({ key, value: key }))))
  return pair
}

for (const policy of ['delete', 'compact'])
  it(`an empty response skips nothing of a topic with the policy ${policy}`, async t => {
    const { target, exits } = await threeRecords(t, { 'cleanup.policy': policy })
    let fetches = 0
    interceptFetches(t, () => (fetches++ % 2 === 0 ? Buffer.alloc(0) : undefined))
    await exits(0)
    assert.equal((await target.fetch('t')).records.length, 3)
  })

it('a compacted topic fails if its responses stay empty', async t => {
  const { exits } = await threeRecords(t, { 'cleanup.policy': 'compact' })
  interceptFetches(t, () => Buffer.alloc(0))
  assert.match(await exits(1, '--dry-run'), /^not imported: stream t: .*from offset 0 .*have no batch/m)
})

it('a record is copied without a timestamp that cannot be stored, and the status is 1', async t => {
  const { target, exits } = await threeRecords(t)
  interceptFetches(t, () => withTimes(0, [5_000n, -7n, 2n ** 60n]))
  const note = /^not imported: the timestamps in t that .* record 1 of partition 0;/m
  for (const flags of [['--dry-run'], []]) assert.match(await exits(1, ...flags), note)
  const { records } = await target.fetch('t')
  assert.deepEqual([records[0]!.timestampMs, records[2]!.offset], [5_000, 2])
  assert.match(
    await exits(1, '--compare'),
    /compared 3 records: no differences.*\nnot compared: the timestamps/s,
  )
})

it('an import notices that the source has other records at the copied offsets after an outage', async t => {
  const { run, exits } = await threeRecords(t)
  await duringOutage(t, run('--follow'), async () =>
    interceptFetches(t, offset => batchAtOffset(offset, ['of the new leader'])),
  )
  assert.match(await exits(1, '--finish'), /^not imported: stream t: .*record 2 differs/m)
})

it('an import keeps the records and settings of a stream with which a client has replaced a copy', async t => {
  const { source, target, run, exits } = await threeRecords(t)
  await duringOutage(t, run('--follow'), async () => {
    await target.client.streams.delete('t')
    await target.create('t', { 'retention.ms': '3600000' })
    await target.send('t', batchOf(['own']))
    await source.client.streams.truncate('t', { partition: 0, before: 2 })
  })
  const output = await exits(1, '--finish')
  const [{ records }, { retentionMs }] = [await target.fetch('t'), await target.client.streams.describe('t')]
  assert.deepEqual([records.map(({ value }) => value), retentionMs], [['own'], 3_600_000])
  assert.match(output, /^not imported: stream t: .*is not a copy/m)
})

it('a dry run finds a record that cannot be stored anywhere in a partition', async t => {
  const { exits } = await threeRecords(t)
  interceptFetches(t, offset => batchAtOffset(offset, [offset === 2 ? { headers: [['\xff', '']] } : 'a']))
  for (const flags of [['--dry-run'], []])
    assert.match(await exits(1, ...flags), /^not imported: stream t: .*offset 2 .*not UTF-8/m)
})

it('a dry run, a copy and a comparison continue after each interruption', async t => {
  const { exits } = await threeRecords(t)
  let fetched: number[] = []
  interceptFetches(t, offset => {
    const isFirst = !fetched.includes(offset)
    fetched.push(offset)
    if (isFirst && offset > 0) throw new RoundhouseError('UNREACHABLE', { address: 'broker', why: 'closed' })
    return batchAtOffset(offset, [{ value: 'a', timestampMs: 1 }])
  })
  for (const flags of [['--dry-run'], [], ['--compare']]) {
    fetched = []
    await exits(0, ...flags)
    if (flags.length > 0) assert.deepEqual(fetched, [0, 1, 1, 2, 2])
  }
})

it('an import fails if Kafka may hide groups or selected topics, and keeps a copy whose topic becomes hidden', async t => {
  const { source, run, exits, names } = await threeRecords(t)
  let logs: object | undefined = { errorCode: errorCodes.CLUSTER_AUTHORIZATION_FAILED, results: [] }
  intercept(t, 'DescribeLogDirs', () => logs)
  intercept<{ topics: { name: string }[] }>(t, 'Metadata', ({ topics }) => ({
    topics: topics.map(({ name }) => ({ name, errorCode: errorCodes.TOPIC_AUTHORIZATION_FAILED })),
  }))
  for (const flags of [['--dry-run'], [], ['--compare']])
    assert.match(await exits(1, ...flags), /all topics and groups: .*describe the cluster/)
  const topics = ['t', 'secret', '__transaction_state'].map(name => ({ name }))
  logs = { errorCode: 0, results: [{ topics }] }
  assert.match(await exits(1, '--compare'), /may not describe secret;/)
  await exits(0, '--compare', '--exclude', 'secret')

  logs = undefined
  await run('--follow', '--overwrite').prints(/^following/m)
  await source.client.streams.delete('t')
  assert.match(await exits(1, '--finish'), /stream t: the user may no longer describe it/)
  assert.deepEqual(await names(), ['t'])
})
