import assert from 'node:assert/strict'
import { PassThrough, Readable } from 'node:stream'
import { after, before, describe, it } from 'node:test'
import { type Client, connect } from '../../../../src/client/entry.ts'
import { runCli } from '../../../../src/tools/cli/core/cli.ts'
import { produceSubcommand } from '../../../../src/tools/cli/streams/produce.ts'
import { type SharedCluster, sharedCluster } from '../../../support/shared-cluster.ts'
import { until } from '../../../wire/grpc/harness.ts'
import { fakeShell } from '../fake-cluster.ts'

describe('a blank line that is produced with a key', () => {
  let cluster: SharedCluster
  let client: Client
  let created = 0
  before(async () => {
    cluster = await sharedCluster({ nodes: 1, shardCount: 1 })
    client = await connect({ addresses: cluster.addresses, timeout: '30s' })
  })
  after(() => client.close())

  async function valuesOf(name: string): Promise<string[]> {
    const values = []
    for await (const { value } of client.consume(name)) values.push(String(value))
    return values
  }

  async function produce(input: string | Readable, isCompacted = true) {
    const name = `s${++created}`
    await client.streams.create(name, isCompacted ? { compactAfterMs: '1h' } : {})
    const stdin = typeof input === 'string' ? Readable.from([Buffer.from(input)]) : input
    const shell = fakeShell({ ROUNDHOUSE_NODE: cluster.addresses[0]! }, false, stdin)
    assert.equal(await runCli(['produce', name, '--key', 'k'], shell, [produceSubcommand]), 0)
    return { values: await valuesOf(name), warning: shell.stderr.text() }
  }

  it('is skipped with a warning if it ends the input after a value', async () => {
    const { values, warning } = await produce('dark\n\n\n')
    assert.deepEqual(values, ['dark'])
    assert.match(warning, /^warning: skipped 2 blank lines at the end of the input.*\n$/)
  })

  it('otherwise deletes the key, with a warning', async () => {
    for (const [input, expected] of [
      ['\n', ['']],
      ['a\n\nb\n', ['a', '', 'b']],
    ] as const) {
      const { values, warning } = await produce(input)
      assert.deepEqual(values, expected)
      assert.match(warning, /deletes its key: the input had 1\n$/)
    }
  })

  it('is sent while the input stays open', async () => {
    const input = new PassThrough()
    const produced = produce(input)
    input.write('a\n\n')
    await until(
      'both lines arrive',
      async () => (await valuesOf(`s${created}`).catch(() => [])).length === 2,
      30_000,
    )
    input.end()
    assert.match((await produced).warning, /deletes its key/)
  })

  it('is an ordinary record without compaction', async () => {
    assert.deepEqual(await produce('a\n\n', false), { values: ['a', ''], warning: '' })
  })
})
