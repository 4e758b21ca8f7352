import '../../support/simulated-time.ts'
import assert from 'node:assert/strict'
import { after, before, describe, it } from 'node:test'
import { deferred } from '../../../src/base/lib/deferred.ts'
import type { Client, Consumer, StreamRecord } from '../../../src/client/entry.ts'
import type { Cluster } from '../../../src/testing.ts'
import { until } from '../../wire/grpc/harness.ts'
import { connect, startCluster } from '../setup.ts'

const waitMs = 30_000
let cluster: Cluster
let client: Client
before(async () => {
  cluster = await startCluster({ nodes: 1, shardCount: 4 })
  client = await connect({ addresses: cluster.addresses, timeout: 20_000 })
})
after(async () => {
  await client.destroy()
  await cluster.stop()
})

/** Creates a stream with one partition for each text, and one record for each of its characters. */
async function create(stream: string, ...texts: string[]): Promise<void> {
  await client.streams.create(stream, { partitions: texts.length })
  for (const [partition, text] of texts.entries()) await client.produce(stream, [...text], { partition })
}

async function read(consumer: Consumer<string>): Promise<string> {
  const values: string[] = []
  for await (const { value } of consumer) values.push(value)
  return values.sort().join('')
}

/** What the group would deliver now. It commits nothing. */
const unread = (streams: string | string[], group: string) =>
  read(client.consume([streams].flat(), { group, autoCommit: false }))

describe('a consumer of several streams', () => {
  before(async () => {
    await create('left', 'ab', 'c')
    await create('offset', 'xy')
  })
  const both = ['left', 'offset']

  it('names the stream of each record, and resumes from its positions', async () => {
    const consumer = client.consume(both)
    const seen: string[] = []
    for await (const { stream, value } of consumer) seen.push(`${stream} ${value}`)
    assert.deepEqual(seen.sort(), ['left a', 'left b', 'left c', 'offset x', 'offset y'])
    assert.deepEqual(consumer.positions, { 'left/0': 2, 'left/1': 1, 'offset/0': 2 })
    assert.equal(await read(client.consume(both, { from: { 'left/0': 1, 'left/1': 1 } })), 'bxy')
    assert.throws(() => client.consume(both, { from: { 0: 1 } }), /from: expected/)
    assert.throws(() => client.consume([]), /at least one name/)
  })

  it('commits in each of them, automatically or manually', async () => {
    assert.equal(await read(client.consume(both, { group: 'all' })), 'abcxy')
    assert.equal(await unread(both, 'all'), '')
    const revoked: string[] = []
    const consumer = client.consume(both, {
      group: 'manual',
      autoCommit: false,
      async onRevoke(partitions, stream) {
        revoked.push(`${stream} ${partitions}`)
        await consumer.commit({ 'offset/0': 1 })
      },
    })
    for await (const record of consumer) if (record.value === 'a') await consumer.commit(record)
    assert.deepEqual(revoked, ['left 0,1', 'offset 0'])
    assert.equal(await unread(both, 'manual'), 'bcy')
  })
})

describe('a record counts as processed only if its processing has succeeded:', () => {
  before(() => create('exits', 'abcd'))

  for (const exit of ['break', 'throw', 'seek'] as const)
    for (const autoCommit of [true, false])
      it(`not after ${exit}, with ${autoCommit ? 'automatic commits' : 'a commit in onRevoke'}`, async () => {
        const group = `${exit}-${autoCommit}`
        const onRevoke = () => (autoCommit ? undefined : consumer.commit())
        const consumer: Consumer<string> = client.consume('exits', { group, autoCommit, onRevoke })
        const run = async () => {
          for await (const record of consumer) {
            if (record.value !== 'c') continue
            if (exit === 'break') break
            if (exit === 'throw') throw new Error('failed')
            void Promise.allSettled([consumer.seek(record), consumer.close()])
          }
        }
        await (exit === 'throw' ? assert.rejects(run, /failed/) : run())
        assert.equal(await unread('exits', group), 'cd')
      })

  it('no record of a batch that has failed', async () => {
    const sizes: number[] = []
    await assert.rejects(async () => {
      for await (const batch of client.consume('exits', { group: 'batches' }).batches({ size: 3 }))
        if (sizes.push(batch.length) === 2) throw new Error('failed')
    }, /failed/)
    assert.deepEqual(sizes, [3, 1])
    assert.equal(await unread('exits', 'batches'), 'd')
  })
})

describe('a consumer that retention has overtaken', () => {
  it('fails and commits nothing, unless it has onSkip', async () => {
    await create('trimmed', 'ab', 'z')
    await read(client.consume('trimmed', { group: 'late' }))
    await client.produce('trimmed', [...'cde'], { partition: 0 })
    await client.streams.truncate('trimmed', { before: 4 })
    const gap = { code: 'OFFSET_OUT_OF_RANGE', message: /offsets 2 to 3 of trimmed\/0 were deleted/ }
    for (const options of [
      { group: 'late' },
      { group: 'late', follow: true },
      { from: { 0: 2 } },
      { from: 2 },
    ])
      await assert.rejects(read(client.consume('trimmed', options)), gap)
    const skips: string[] = []
    assert.equal(
      await read(client.consume('trimmed', { group: 'late', onSkip: text => skips.push(text) })),
      'e',
    )
    assert.deepEqual(skips, ['partition 0: 2 to 3 are gone'])
    assert.equal(await unread('trimmed', 'late'), '')
  })
})

describe('a group whose stream has gained partitions', () => {
  it('starts them at their first record, also if it restarts with a time or an offset', async () => {
    await create('widened', 'ab', 'c')
    const restart = async () => [
      await read(client.consume('widened', { group: 'timed', from: new Date(Date.now() + 1_000) })),
      await read(client.consume('widened', { group: 'numbered', from: 2 })),
    ]
    assert.deepEqual(await restart(), ['', ''])
    await client.streams.change('widened', { partitions: 3 })
    await client.produce('widened', [...'xyz'], { partition: 2 })
    assert.deepEqual(await restart(), ['xyz', 'xyz'])
  })

  it('starts them at their first record, even from latest and after later commits', async () => {
    await create('grown', 'a')
    const consumer = client.consume('grown', { group: 'grown' })
    for await (const _ of consumer) {
      await client.streams.change('grown', { partitions: 2 })
      await client.produce('grown', 'n', { partition: 1 })
    }
    assert.equal(await read(client.consume('grown', { group: 'grown', from: 'latest' })), 'n')
  })
})

describe('pause and seek', () => {
  before(() => create('moves', 'abc', 'xyz'))

  it('pause holds back a partition from the next record on, and resume loses none', async () => {
    const consumer = client.consume('moves', { group: 'pausing' })
    consumer.pause()
    consumer.resume({ partition: 0 })
    let seen = ''
    for await (const record of consumer) {
      seen += record.value
      if (record.value === 'z') consumer.resume()
      if (record.value !== 'a') continue
      consumer.pause(record)
      consumer.resume({ stream: 'moves', partition: 1 })
      assert.deepEqual(consumer.paused, [{ stream: 'moves', partition: 0 }])
    }
    assert.equal(seen, 'axyzbc')
    for (const bad of [{ topic: 'moves' }, { stream: 'other' }, { partition: -1 }, [0], 'moves'])
      assert.throws(() => consumer.pause(bad as never), TypeError)
  })

  it('seek repeats a record, and goes to a time or an end', async () => {
    const consumer = client.consume('moves', { partition: 0 })
    await consumer.seek({ offset: 1 })
    const targets = [null, { offset: new Date(0) }, undefined, { offset: 'latest' }] as const
    let seen = ''
    for await (const record of consumer) {
      const target = targets[seen.length]
      seen += record.value
      if (target !== undefined) void consumer.seek(target ?? record)
    }
    assert.equal(seen, 'bbab')
  })

  it('seek moves the offsets of a group back, and rejects what is out of range', async () => {
    await read(client.consume('moves', { group: 'seeking' }))
    const consumer: Consumer<string> = client.consume('moves', {
      group: 'seeking',
      async onAssign() {
        await assert.rejects(consumer.seek({ offset: 4 }), { code: 'OFFSET_OUT_OF_RANGE' })
        await assert.rejects(consumer.seek({ partition: 2, offset: 0 }), { code: 'NO_SUCH_PARTITION' })
        await consumer.seek({ partition: 1, offset: 1 })
      },
    })
    for await (const _ of consumer) break
    assert.equal(await unread('moves', 'seeking'), 'yz')
  })
})

describe('a member that exceeds processingTimeout', () => {
  before(() => create('slow', 'abc'))

  it('loses its partitions at the slow record, cannot commit, and fails', async () => {
    const slow = client.consume('slow', { group: 'stuck', follow: true, processingTimeout: '1s' })
    const lost = { code: 'PROCESSING_TIMEOUT' }
    await assert.rejects(async () => {
      for await (const { value } of slow) {
        if (value !== 'b') continue
        let taken = ''
        for await (const record of client.consume('slow', { group: 'stuck', follow: true })) {
          taken += record.value
          if (record.value === 'c') break
        }
        assert.equal(taken, 'bc')
        await assert.rejects(slow.commit(), lost)
        await assert.rejects(
          client.transaction(tx => tx.commitOffsets(slow)),
          lost,
        )
      }
    }, lost)
  })

  it('is told at once and joins again if it has onLost', async () => {
    const lost = deferred<string>()
    const consumer = client.consume('slow', {
      group: 'returning',
      processingTimeout: '1s',
      onLost: (partitions, stream) => lost.resolve(`${stream} ${partitions}`),
    })
    let seen = ''
    for await (const { value } of consumer) {
      seen += value
      if (seen === 'ab') assert.equal(await lost.promise, 'slow 0')
    }
    assert.equal(seen, 'abbc')
  })

  it('includes one that is ready but never iterated', async () => {
    let isLost = false
    const onLost = () => {
      isLost = true
    }
    const idle = client.consume('slow', { group: 'idle', processingTimeout: 50, onLost })
    await idle.ready()
    await until('the member has left', () => isLost, waitMs)
    assert.equal(await unread('slow', 'idle'), 'abc')
    await idle.close()
  })
})

describe('a transaction that commits offsets', () => {
  const keys = Array.from({ length: 8 }, (_, i) => `total:${i}`)

  it('applies the results of each record once, in any shard', async () => {
    await create('amounts', '123', '45')
    await client.streams.create('results')
    const consumer = client.consume('amounts', { group: 'sums', autoCommit: false })
    for await (const batch of consumer.batches({ size: 2 })) {
      const apply = (isRejected = false) =>
        client.transaction(tx => {
          for (const { value } of batch) for (const key of keys) tx.incrby(key, Number(value))
          tx.produce('results', batch)
          tx.commitOffsets(consumer)
          if (isRejected) tx.lpush(keys[0]!, 'wrong type')
        })
      await assert.rejects(apply(true), { code: 'WRONG_TYPE' })
      await apply()
      await assert.rejects(apply(), { code: 'CONDITION_NOT_MET' })
    }
    assert.deepEqual(await client.mget(...keys), Array(8).fill('15'))
    assert.equal(await read(client.consume('results')), '12345')
    assert.equal(await unread('amounts', 'sums'), '')
  })

  it('applies nothing for a member that was removed', async () => {
    await create('fenced', 'a')
    const consumer = client.consume('fenced', { group: 'fenced' })
    for await (const record of consumer) {
      await client.run('GROUP.RESET', 'fenced', 'FORCE', (await client.streams.describe('fenced')).id, 0, 0)
      const applying = client.transaction(tx => {
        for (const key of keys) tx.set(`fenced:${key}`, 1)
        tx.commitOffsets(consumer, record)
      })
      await assert.rejects(applying, { code: 'NO_SUCH_MEMBER' })
      break
    }
    assert.deepEqual(await client.keys('fenced:*'), [])
  })

  it('counts every record once while members join and leave', async () => {
    await create('busy', ...Array(4).fill('1'.repeat(30)))
    const work = async (countMax: number) => {
      const consumer = client.consume('busy', { group: 'busy' })
      let count = 0
      for await (const record of consumer) {
        await client.transaction(tx => {
          tx.incr(`busy:${record.partition}`)
          tx.incr('busy:all')
          tx.commitOffsets(consumer)
        })
        if (++count === countMax) break
      }
    }
    await Promise.all([work(20), work(35), work(5)])
    await work(Infinity)
    assert.equal(await client.get('busy:all'), '120')
  })
})

describe('headers', () => {
  it('are read in the form in which they are written, so a consumed record can be produced as it is', async () => {
    await client.streams.create('original')
    await client.streams.create('copy')
    const headers = [
      ['hop', '1'],
      ['none', null],
      ['hop', '2'],
      ['empty', ''],
    ] as const
    await client.produce('original', [
      { value: 'list', headers, type: 3, producerTimestampMs: 5 },
      { value: '', isNull: true, key: '', headers: { hop: ['1', '2'], none: null } },
    ])
    const all = async (stream: string) => {
      const records: StreamRecord<string>[] = []
      for await (const record of client.consume(stream)) records.push(record)
      return records
    }
    const records = await all('original')
    const first = records[0]!.headers
    assert.deepEqual(first, headers)
    assert.deepEqual(
      ['hop', 'none', 'empty', 'other'].map(name => first.get(name)),
      ['2', null, '', undefined],
    )
    assert.deepEqual(records[1]!.headers.getAll('hop'), ['1', '2'])
    await client.produce('copy', records)
    const content = ({ stream, timestampMs, ...rest }: StreamRecord<string>) => rest
    assert.deepEqual((await all('copy')).map(content), records.map(content))
    for (const bad of ['ab', ['ab'], [['a']], { a: {} }])
      await assert.rejects(client.produce('copy', 'v', { headers: bad as never }), TypeError)
  })
})
