import assert from 'node:assert/strict'
import { Readable } from 'node:stream'
import { after, before, describe, it } from 'node:test'
import { type ServiceError, status } from '@grpc/grpc-js'
import { RoundhouseError } from '../../../../src/base/errors.ts'
import type { WatchRequest, WatchResponse } from '../../../../src/base/gen/roundhouse/v1/watch.ts'
import { type Client, connect } from '../../../../src/client/entry.ts'
import type { WatchResult } from '../../../../src/cluster/node/watch/ports.ts'
import { type Cluster, startCluster } from '../../../../src/testing.ts'
import { runCli } from '../../../../src/tools/cli/core/cli.ts'
import { getSubcommand } from '../../../../src/tools/cli/keys/get.ts'
import { watchSubcommand } from '../../../../src/tools/cli/watch/watch.ts'
import { count, FakeNodes } from '../../../client/fake-nodes.ts'
import { changed, reported } from '../../../client/watch-messages.ts'
import { until } from '../../../wire/grpc/harness.ts'
import { fakeNode, fakeShell, rejection } from '../fake-cluster.ts'

describe('watch in the CLI', () => {
  let cluster: Cluster
  let client: Client
  before(async () => {
    cluster = await startCluster({ nodes: 1 })
    client = await connect({ addresses: cluster.addresses, timeout: 20_000 })
  })
  after(async () => {
    await client.destroy()
    await cluster.stop()
  })

  /** Starts a subcommand. `end` sends Ctrl-C. */
  function start(...args: string[]) {
    const controller = new AbortController()
    const fake = fakeShell({ ROUNDHOUSE_NODE: cluster.addresses.join(',') }, false, Readable.from([]))
    const shell = { ...fake, signal: controller.signal }
    const finished = runCli(['watch', ...args], shell, [watchSubcommand])
    const end = () => {
      controller.abort()
      return finished
    }
    return { out: () => fake.stdout.text(), err: () => fake.stderr.text(), finished, end }
  }

  /** Starts a watch and waits until it has printed its first change. */
  async function watching(key: string, ...args: string[]) {
    const started = start(...args)
    for (let i = 0; started.out() === ''; i++) {
      await client.set(key, `try ${i}`)
      await new Promise(resolve => setTimeout(resolve, 20))
    }
    return started
  }

  it('starts with the existing keys on request, which get lists too', async () => {
    await client.set('old:2', '')
    await client.set('old:1', 'a', { pxAt: 9_000_000_000_000 })
    await client.sadd('old:3', 'member')
    const lines = '"old:1" "a"\n"old:2" ""\n"old:3" (set)\n'
    const started = start('--prefix', 'old:', '--initial')
    await until('it has loaded', () => started.out().includes('loaded'))
    assert.deepEqual([started.out(), await started.end()], [`loading\n${lines}loaded\n`, 0])
    const get = async (...args: string[]) => {
      const shell = fakeShell({ ROUNDHOUSE_NODE: cluster.addresses.join(',') })
      return [await runCli(['get', ...args], shell, [getSubcommand]), shell.stdout.text()] as const
    }
    assert.deepEqual(await get('--prefix', 'old:'), [0, lines])
    assert.deepEqual(await get('-p', 'old:', '--reverse', '--max', '2', '--keys-only'), [
      0,
      '"old:3"\n"old:2"\n',
    ])
    const [, json] = await get('--from', 'old:', '--to', 'old:2', '-o', 'json')
    const { revision } = (await client.getrev('old:1'))!
    assert.deepEqual(JSON.parse(json), {
      key: 'old:1',
      value: 'a',
      type: 'string',
      revision,
      expires_at_ms: 9e12,
    })
    for (const args of [[], ['k', '-p', 'k'], ['k', '--reverse'], ['-p', 'k', '--raw']])
      assert.deepEqual(await get(...args), [2, ''])
  })

  it('prints changes as they arrive, and the resume cursor on Ctrl-C', async () => {
    const started = await watching('user:first', '--prefix', 'user:')
    await client.set('user:1', 'Ada "A"\n')
    await client.hset('user:2', { f: 1 })
    await client.del('user:2')
    await until('it is printed', () => started.out().includes('delete'))
    assert.equal(await started.end(), 0)
    const time = String.raw`\d{4}-\d\d-\d\dT[\d:.]+Z`
    assert.match(started.out(), new RegExp(`^${time}  set     "user:first" "try \\d+"$`, 'm'))
    assert.match(started.out(), new RegExp(String.raw`^${time}  set     "user:1" "Ada \\"A\\"\\n"$`, 'm'))
    assert.match(started.out(), new RegExp(String.raw`^${time}  set     "user:2" \(hash\)$`, 'm'))
    assert.match(started.out(), new RegExp(String.raw`^${time}  delete  "user:2" \(hash\)$`, 'm'))
    const [, cursor] = /^resume with: --from ([0-9:,]+)\n$/.exec(started.err()) ?? []
    assert.ok(cursor, started.err())
    await client.set('user:3', 'later')
    const next = start('--prefix', 'user:', '--from', cursor, '--max', '1')
    assert.equal(await next.finished, 0)
    assert.match(next.out(), /set {5}"user:3" "later"\n$/)
  })

  it('prints JSON lines, with the cursor in the last one', async () => {
    const started = await watching('one', 'one', '-o', 'json')
    await client.del('one')
    await until('it is printed', () => started.out().includes('delete'))
    await started.end()
    const lines = started
      .out()
      .trim()
      .split('\n')
      .map(line => JSON.parse(line) as Record<string, unknown>)
    const { timestamp, revision, shard, ...rest } = lines.at(-2)!
    assert.deepEqual(rest, { kind: 'delete', key: 'one', type: 'string', number: 0 })
    assert.deepEqual(lines.at(-1), { cursor: `${shard}:${revision}` })
    assert.ok(Date.parse(String(timestamp)) > 0)
    assert.equal(started.err(), '')
  })

  it('resumes after a node outage, and reports if the missed changes are gone', async () => {
    const started = await watching('away:a', '--prefix', 'away:')
    await cluster.nodes[0]!.stop()
    await cluster.nodes[0]!.start()
    await client.set('away:b', 'after')
    await until('it is printed', () => started.out().includes('after'))
    await started.end()
    assert.equal(started.out().split('after').length, 2)
    const old = start('--prefix', 'away:', '--from', '0:1,1:1,2:1,3:1,4:1,5:1,6:1,7:1')
    assert.equal(await old.finished, 1)
    assert.match(old.err(), /^resume with: --from 0:\d+,1:\d+.*\nerror: COMPACTED changes after entry 1/)
  })

  it('rejects invalid arguments', async () => {
    for (const [args, text] of [
      [[], /expected either a key or --prefix/],
      [['a', '--prefix', 'b'], /expected either a key or --prefix/],
      [['a', '--from', 'now'], /"now" is not a cursor/],
      [['a', '--max', '0'], /--max/],
    ] as const) {
      const { finished, err } = start(...args)
      assert.equal(await finished, 2)
      assert.match(err(), text)
    }
    const elsewhere = start('a', '--from', '99:1')
    assert.equal(await elsewhere.finished, 1)
    assert.match(elsewhere.err(), /^error: .*(shards 0 to 7|cursor without shard)/)
    const forTools = start('a', '--from', '99:1', '-o', 'json')
    assert.equal(await forTools.finished, 1)
    assert.deepEqual(
      forTools
        .out()
        .trim()
        .split('\n')
        .map(line => JSON.parse(line).error.code),
      ['INVALID_ARGUMENT'],
    )
  })
})

describe('a CLI watch that fell behind', () => {
  const change = (index: number) => changed(index, 'hash')
  const overtaken = rejection(status.OUT_OF_RANGE, 'COMPACTED', 'COMPACTED changes after entry 5')
  const once = rejection(status.INVALID_ARGUMENT, 'INVALID_ARGUMENT', 'ERR asked once more')
  type Script = readonly [messages: readonly WatchResponse[], end: ServiceError | null]

  /** Runs a watch against a sequence of scripted calls, and returns its output and its requests. */
  async function ran(calls: readonly Script[], ...args: readonly string[]) {
    const requested: WatchRequest['cursor'][] = []
    const node = await fakeNode({
      watch: async call => {
        const [messages, end] = calls[requested.push(call.request.cursor) - 1] ?? [[], once]
        for (const message of messages) call.write(message)
        if (end === null) return
        // If the error status arrives earlier, grpc-js drops the unread messages.
        if (messages.length > 0) await until('the change is printed', () => shell.stdout.text() !== '')
        call.emit('error', end)
      },
    })
    const shell = fakeShell({ ROUNDHOUSE_NODE: node.address })
    try {
      const code = await runCli(['watch', '--prefix', '', ...args], shell, [watchSubcommand])
      return { code, requested, out: shell.stdout.text(), err: shell.stderr.text() }
    } finally {
      node.close()
    }
  }

  it('does not offer a rejected cursor for resuming, but offers the last valid one', async () => {
    const from = ['--from', '0:3,1:3'] as const
    assert.equal((await ran([[[], once]], ...from)).err, 'error: ERR asked once more\n')
    const later = await ran([[[reported('created', 3, 3), change(5)], once]], ...from)
    assert.equal(later.err, 'resume with: --from 0:5,1:3\nerror: ERR asked once more\n')
  })

  it('prints the cursor of a restarted watch, even if --from was too old from the start', async () => {
    const { code, requested, out } = await ran(
      [
        [[], overtaken],
        [[reported('created', 11, 4)], null],
      ],
      ...['--from', '0:1,1:2', '-o', 'json'],
    )
    assert.equal(code, 1)
    const [cursor, error] = out.split('\n')
    assert.deepEqual(JSON.parse(cursor!), { cursor: '0:11,1:4' })
    assert.equal(JSON.parse(error!).error.code, 'COMPACTED')
    assert.deepEqual(requested, [{ 0: 1n, 1: 2n }, {}])
  })

  it('prints a new cursor, however many messages are buffered for a slow terminal', async () => {
    const nodes = await FakeNodes.start(1)
    const [node] = nodes.nodes
    const { address, watches } = node!
    node!.onExecute = async () => count(0)
    const client = await nodes.connect({ timeout: 20_000 })
    // This is more than grpc-js buffers for a paused reader, and less than the connection window.
    const last = 60
    let index = 7
    watches.onNext = (): WatchResult | Error | null => {
      if (watches.opened.length > 1) return null
      if (index === last) {
        watches.position = 100
        return new RoundhouseError('COMPACTED', { shard: 0, after: last, start: 80, cursor: '0:100' })
      }
      const entry = { index: ++index, number: 0, key: 'a', kind: 'set', type: 'hash', timeMs: 5 } as const
      return { kind: 'changes', shard: 0, position: index, changes: [{ ...entry, value: null }] }
    }
    const shell = fakeShell({ ROUNDHOUSE_NODE: address })
    shell.stdout.drained = async () => {
      await until('the node has ended it', () => index === last && watches.open_.size === 0)
      // A round trip on another connection ensures that the status, which was sent earlier, has arrived.
      await client.exists('a')
    }
    try {
      assert.equal(await runCli(['watch', '--prefix', ''], shell, [watchSubcommand]), 1)
      assert.match(shell.stderr.text(), /^resume with: --from 0:100\nerror: COMPACTED /)
      for (const { from } of watches.opened) assert.equal(from, null)
    } finally {
      await client.destroy()
      await nodes.close()
    }
  })
})
