import assert from 'node:assert/strict'
import { Readable } from 'node:stream'
import { after, before, describe, it } from 'node:test'
import { Kafka, logLevel } from 'kafkajs'
import { type Client, connect } from '../../../../src/client/entry.ts'
import { runCli } from '../../../../src/tools/cli/core/cli.ts'
import { groupsSubcommand } from '../../../../src/tools/cli/groups/groups.ts'
import { consumeSubcommand } from '../../../../src/tools/cli/streams/consume.ts'
import { produceSubcommand } from '../../../../src/tools/cli/streams/produce.ts'
import { type SharedCluster, sharedCluster } from '../../../support/shared-cluster.ts'
import { fakeShell } from '../fake-cluster.ts'

describe('the CLI loses no record:', () => {
  let cluster: SharedCluster
  let client: Client
  before(async () => {
    cluster = await sharedCluster({ nodes: 1, shardCount: 2 })
    client = await connect({ addresses: cluster.addresses, timeout: 20_000 })
  })
  after(() => client.destroy())

  async function run(line: string, { input = '', last = [] as string[], isOutputFull = false } = {}) {
    const env = { ROUNDHOUSE_NODE: cluster.addresses[0]!, PATH: process.env.PATH! }
    const shell = fakeShell(env, false, Readable.from([Buffer.from(input)]))
    // As for a real file, the failure of a write is known only later.
    const closed = new AbortController()
    const flushed = async () => closed.abort(Object.assign(new Error('no space left'), { code: 'ENOSPC' }))
    if (isOutputFull) Object.assign(shell.stdout, { closed: closed.signal, flushed })
    const subcommands = [groupsSubcommand, consumeSubcommand, produceSubcommand]
    const exit = await runCli([...line.split(' '), ...last], shell, subcommands)
    return { exit, out: shell.stdout.text(), err: shell.stderr.text() }
  }

  const textOf = async (line: string) => (await run(line)).out.replaceAll('\n', '')

  async function create(stream: string, values: string): Promise<number> {
    const { id } = await client.streams.create(stream)
    await client.produce(stream, [...values])
    return id
  }

  describe('consume with a group commits only what it has passed on', () => {
    before(() => create('dead', 'abc'))

    it('to another stream', async () => {
      await client.streams.create('orders')
      const failed = await run('consume dead --group replay --produce order')
      assert.equal(failed.exit, 1)
      assert.match(failed.err, /no such stream/)
      for (let i = 0; i < 2; i++)
        assert.equal((await run('consume dead --group replay --produce orders')).exit, 0)
      assert.equal(await textOf('consume orders'), 'abc')
      assert.equal((await run('consume dead --produce dead')).exit, 2)
    })

    it('to a command', async () => {
      const failed = await run('consume dead --group command --exec', { last: ['cat; exit 3'] })
      assert.equal(failed.exit, 1)
      assert.match(failed.err, /exited with status 3/)
      assert.equal(
        (await run('consume dead --group command --max 2 --exec', { last: ['tr ab AB'] })).out,
        'A\nB\n',
      )
      assert.equal(await textOf('consume dead --group command'), 'c')
    })

    it('to its output', async () => {
      assert.equal((await run('consume dead --group file', { isOutputFull: true })).exit, 1)
      assert.equal(await textOf('consume dead --group file'), 'abc')
    })

    it('and skips deleted records only on request', async () => {
      await create('trimmed', 'abcd')
      assert.equal(await textOf('consume trimmed --group late --max 1'), 'a')
      await client.streams.truncate('trimmed', { before: 3 })
      const failed = await run('consume trimmed --group late')
      assert.deepEqual([failed.exit, failed.out], [1, ''])
      assert.match(failed.err, /offsets 1 to 2 .*--skip-deleted/)
      const skipping = await run('consume trimmed --group late --skip-deleted')
      assert.deepEqual(skipping, { exit: 0, out: 'd\n', err: 'partition 0: 1 to 2 are gone\n' })
    })
  })

  describe('a reset of a group', () => {
    let id: number
    before(async () => {
      id = await create('backlog', 'abc')
      await client.streams.truncate('backlog', { before: 1 })
    })
    const reset = (to: string) => run(`stream groups backlog --group billing --reset ${to}`)
    const offsets = async () => JSON.stringify(await client.run('GROUP.OFFSETS', 'billing'))

    it('rejects an offset that is out of range and a future time, in the CLI and as a command', async () => {
      assert.equal((await reset('2')).exit, 0)
      const before = await offsets()
      for (const to of ['0', '4', `${Date.now()}`, '2999-01-01']) assert.equal((await reset(to)).exit, 2, to)
      for (const [args, code] of [
        [[id, 0, 0], 'OFFSET_OUT_OF_RANGE'],
        [['FORCE', id, 0, Date.now()], 'OFFSET_OUT_OF_RANGE'],
        [[id, 0, 3, id, 1, 0], 'NO_SUCH_PARTITION'],
        [[999, 0, 0], 'NO_SUCH_STREAM'],
      ] as const)
        await assert.rejects(client.run('GROUP.RESET', 'billing', ...args), { code })
      await assert.rejects(client.atomic([['GROUP.RESET', 'billing', id, 0, 4]]), {
        code: 'OFFSET_OUT_OF_RANGE',
      })
      assert.equal(await offsets(), before)
      await client.run('GROUP.RESET', 'billing', 'UNCHECKED', id, 0, 77)
      assert.match(await offsets(), /77/)
    })

    it('takes an age or a time', async () => {
      await reset('1h')
      assert.equal(await textOf('consume backlog --group billing'), 'bc')
      const afterMs = (await client.streams.describe('backlog')).parts[0]!.lastMs! + 1
      while (Date.now() <= afterMs + 50) await client.ping()
      await client.produce('backlog', ['d', 'e'])
      await reset('earliest')
      assert.equal((await reset(new Date(afterMs).toISOString())).exit, 0)
      assert.equal(await textOf('consume backlog --group billing'), 'de')
    })
  })

  describe('the records of a Kafka producer', () => {
    it('are copied exactly by every other interface', async () => {
      const kafka = new Kafka({ brokers: [...cluster.addresses], logLevel: logLevel.NOTHING })
      const [admin, producer] = [kafka.admin(), kafka.producer()]
      const copies = ['cli', 'replay', 'http', 'atomic']
      await admin.createTopics({ topics: ['odd', ...copies].map(topic => ({ topic })) })
      await producer.connect()
      const many = Object.fromEntries(Array.from({ length: 300 }, (_, i) => [`h${i}`, 'x']))
      const messages = [
        { value: 'v', headers: many },
        { value: null, key: 'k'.repeat(1_500), headers: { ['n'.repeat(300)]: ['1', '2'], 7: '' } },
        { value: 'v'.repeat(2_000_000), key: '' },
        { value: Buffer.from([0xff, 0]) },
      ]
      await producer.send({ topic: 'odd', messages })
      await Promise.all([admin.disconnect(), producer.disconnect()])
      const read = async (name: string) => {
        const records = []
        for await (const { stream, timestampMs, ...rest } of client.buffers.consume(name)) records.push(rest)
        return records
      }
      const original = await read('odd')
      const { out: input } = await run('consume odd -o json')
      assert.equal((await run('produce cli --json', { input })).err, '')
      assert.equal((await run('consume odd --produce replay')).err, '')
      const request = { method: 'POST', body: input, headers: { 'content-type': 'application/x-ndjson' } }
      assert.match(
        await (await fetch(`http://${cluster.addresses[0]}/streams/http/records`, request)).text(),
        /applied/,
      )
      await client.atomic([{ stream: 'atomic', records: original }])
      assert.equal(original.length, messages.length)
      for (const copy of copies) assert.deepEqual(await read(copy), original, copy)
    })
  })
})
