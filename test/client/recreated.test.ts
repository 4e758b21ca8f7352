import assert from 'node:assert/strict'
import { afterEach, beforeEach, describe, it } from 'node:test'
import { fromUtf8 } from '../../src/base/lib/bytes.ts'
import type { Client, ConsumeOptions } from '../../src/client/entry.ts'
import { runCli } from '../../src/tools/cli/core/cli.ts'
import { consumeSubcommand } from '../../src/tools/cli/streams/consume.ts'
import { fakeShell } from '../tools/cli/fake-cluster.ts'
import { until } from '../wire/grpc/harness.ts'
import { errorOf, type FakeNode, FakeNodes } from './fake-nodes.ts'

async function create({ streams }: FakeNode, ...values: string[]): Promise<void> {
  const retained = { retentionMs: null, retentionBytes: null }
  await streams.create({ name: 's', partitions: 1, ...retained, ifMissing: false })
  const records = values.map(value => ({ value: fromUtf8(value), key: null, headers: [], type: 0 }))
  await streams.produce({ stream: 's', partition: 0, records, session: null, timeoutMs: 1_000 })
}

async function recreate(node: FakeNode): Promise<void> {
  if (node.streams.list().length === 0) await create(node, 'first')
  await node.streams.delete('s')
  await create(node, 'other', 'records', 'of', 'another', 'stream')
}

const waits = (node: FakeNode) => until('it waits for more', () => node.streams.waiting === 1)

describe('a consumer whose stream is deleted and recreated while its node is down', () => {
  let fakes: FakeNodes
  let client: Client
  beforeEach(async () => {
    fakes = await FakeNodes.start(1)
    client = await fakes.connect({ timeout: 10_000 })
    await create(fakes.nodes[0]!, 'a', 'b')
  })
  afterEach(async () => {
    await client.destroy()
    await fakes.close()
  })

  it('gets an error and no records from the new stream', async () => {
    const [node] = fakes.nodes
    for (const [options, before] of [
      [{}, ['a', 'b']],
      [{ from: 1 }, ['b']],
      // No record has arrived, so the consumer is bound to the stream whose end offset it requested.
      [{ from: 'latest' }, []],
    ] as readonly (readonly [ConsumeOptions, readonly string[]])[]) {
      const consumer = client.consume('s', { ...options, follow: true })
      const values: string[] = []
      const read = async () => {
        for await (const { value } of consumer) values.push(value)
      }
      const ended = errorOf(read())
      await waits(node!)
      await node!.close()
      await recreate(node!)
      await node!.listen()
      const { code, outcome } = await ended
      assert.deepEqual([code, outcome, values], ['STREAM_REMADE', 'refused', before])
      await node!.streams.delete('s')
      await create(node!, 'a', 'b')
    }
  })

  it('gets the error in the CLI too, from another node', async () => {
    for (const [from, before] of [
      ['earliest', 'a\nb\n'],
      ['latest', ''],
    ] as const) {
      const both = await FakeNodes.start(2)
      try {
        const [first, second] = both.nodes
        await create(first!, 'a', 'b')
        await recreate(second!)
        // Every client tries the first node first.
        await second!.close()
        const shell = fakeShell({ ROUNDHOUSE_NODE: both.nodes.map(({ address }) => address).join(',') })
        const ended = runCli(['consume', 's', '--follow', '--from', from], shell, [consumeSubcommand])
        await waits(first!)
        await second!.listen()
        await first!.close()
        assert.equal(await ended, 1)
        assert.equal(shell.stdout.text(), before)
        assert.match(
          shell.stderr.text(),
          /^error: ERR stream was re-created: the ID of s changed from 1 to 2/,
        )
      } finally {
        await both.close()
      }
    }
  })
})
