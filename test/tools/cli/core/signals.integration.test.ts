/** Status 0 means that the whole job was done. Each subcommand that can run for long gets each signal while it works. */
import assert from 'node:assert/strict'
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { PassThrough } from 'node:stream'
import { after, before, describe, it } from 'node:test'
import { type Client, connect } from '../../../../src/client/entry.ts'
import { LmdbStateStore } from '../../../../src/storage/state/lmdb/lmdb-state.ts'
import { type Cluster, startCluster } from '../../../../src/testing.ts'
import { runBench } from '../../../../src/tools/bench/bench.ts'
import { runVerify } from '../../../../src/tools/bench/verify/verify.ts'
import { runCli } from '../../../../src/tools/cli/core/cli.ts'
import { Nodes } from '../../../../src/tools/cli/core/connection.ts'
import { summaries } from '../../../../src/tools/cli/core/generated/summaries.ts'
import { Interrupted } from '../../../../src/tools/cli/core/shell.ts'
import { type Parts, subcommandsFor } from '../../../../src/tools/cli/core/subcommands.ts'
import { fakeShell } from '../fake-cluster.ts'

const unused = () => Promise.reject(new Error('no row needs this part'))
const parts: Parts = {
  startNode: unused,
  openSurvivors: unused,
  openCopies: async directory => new LmdbStateStore({ directory, isTemporary: true }),
  loadBench: async () => runBench,
  loadVerify: async () => runVerify,
}

/**
 * A command line, and when the signal arrives: with its Nth call, with output that matches, or once it has read its input.
 * HERE and THERE are two clusters, and THERE is the default.
 */
type Row = readonly [line: string, when: number | RegExp | { readonly input: string }]

const finite: readonly Row[] = [
  ['mirror --from HERE --once', 4],
  ['import roundhouse://HERE --keys --overwrite', 6],
  ['import roundhouse://HERE --compare', 4],
  ['import', { input: '{"key":"a","value":"1"}\n' }],
  ['export --node HERE', 3],
  ['backup NEW --node HERE', 3],
  ['backup verify BACKUP', 0],
  ['restore BACKUP --keys --overwrite', 3],
  ['verify', 3],
  ['produce orders --node HERE', { input: 'record\n' }],
  ['consume orders --node HERE', /./],
  ['consume orders --follow --max 100000 --node HERE', /./],
  ['watch tick --max 100000 --node HERE', /./],
  ['subscribe ticks --max 100000 --node HERE', /./],
  ['geo watch fleet --max 100000 --node HERE', /./],
  ['geo export fleet --node HERE', /./],
  ['geo import fleet', { input: 'id,lat,lon\n' }],
  ['run --atomic -', { input: 'SET a 1\n' }],
  ['set a -', { input: 'value' }],
  ['lock job -- sleep 60', 0],
  ['prompt', { input: '# comment\n' }],
  ['bench set -d 60s --warm-up 0 --keys 10 -c 1', 2],
  ['bench --verify -d 60s --clients 1', 2],
  ['health --wait --nodes 9', 2],
  ['can-stop node2 --wait', 1],
  ['rebalance --watch --nodes 9', 2],
  ['rebalance --watch', 1],
  ['replication-factor 2', 2],
  ['shard-count 4', 3],
  ['move 0 node1 --leader', 2],
  ['leave node2 --allow-under-replicated --force', /leaves|leaving/],
  ['replace node2 node2', 1],
]
const endless: readonly Row[] = [
  ['consume orders --follow --node HERE', /./],
  ['watch tick --node HERE', /./],
  ['subscribe ticks --node HERE', /./],
  ['geo watch fleet --node HERE', /./],
  ['events --follow', 2],
  ['status --watch', /./],
]
/** These shut down on a signal, and `mirror`, `import --follow` and `backup --follow` drain, which the tests of each check. */
const stopping = ['serve', 'dev start']
/** These make a few calls, or run without a cluster. No status of theirs is 0 after a signal either. */
const short =
  /^(get|del|getservers|publish|geo (save|get|within|nearest|fence)|stream .*|database .*|nodes|shards|unpin|slowlog|top|recover|config .*|user .*|dev add-node|completion|help|version)$/

describe('a signal', () => {
  let clusters: Cluster[] = []
  let client: Client
  let ticks: NodeJS.Timeout
  let runs = 0
  const directory = mkdtempSync(join(tmpdir(), 'roundhouse-signals-'))

  async function run(line: string, shell = fakeShell({ ROUNDHOUSE_NODE: clusters[1]!.addresses[0]! })) {
    const args = line
      .replaceAll('HERE', clusters[0]!.addresses[0]!)
      .replace('BACKUP', join(directory, 'backup'))
      .replace('NEW', join(directory, `${++runs}`))
      .split(' ')
    const exit = await runCli(args, shell, await subcommandsFor(args, parts))
    return { exit, text: shell.stdout.text() + shell.stderr.text() }
  }

  before(async () => {
    const settings = { replication_factor: '1' }
    clusters = await Promise.all([1, 2].map(nodes => startCluster({ nodes, shardCount: 2, settings })))
    client = await connect(clusters[0]!.addresses)
    await client.streams.create('orders')
    const tick = () =>
      Promise.allSettled([
        client.set('tick', '1'),
        client.produce('orders', 'order'),
        client.publish('ticks', '1'),
        client.run('GEO.SAVE', 'fleet', 'van', ++runs % 80, 0),
      ])
    await tick()
    ticks = setInterval(tick, 50)
    for (const line of ['backup BACKUP --node HERE', 'rebalance pause'])
      assert.equal((await run(line)).exit, 0)
  })
  after(async () => {
    clearInterval(ticks)
    await client?.close()
    await Promise.all(clusters.map(each => each.stop()))
    rmSync(directory, { recursive: true, force: true })
  })

  it('is tested with every subcommand', () => {
    const lines = [...[...finite, ...endless].map(([line]) => line), ...stopping]
    const isListed = (name: string) =>
      short.test(name) || lines.some(line => `${line} `.startsWith(`${name} `))
    assert.deepEqual(
      summaries.map(({ path }) => path.join(' ')).filter(name => !isListed(name)),
      [],
    )
  })

  for (const row of [...endless, ...finite]) {
    const [line, when] = row
    const isEndless = endless.includes(row)
    it(`${isEndless ? 'is the normal end of' : 'is the exit status of'} ${line}`, async t => {
      let onCall = () => {}
      const { call } = Nodes.prototype
      t.mock.method(Nodes.prototype, 'call', function (this: Nodes, ...args: Parameters<typeof call>) {
        onCall()
        return call.apply(this, args)
      })
      for (const number of [1, 2, 15]) {
        const stdin = new PassThrough()
        const shell = fakeShell({ ROUNDHOUSE_NODE: clusters[1]!.addresses[0]! }, false, stdin)
        const interrupt = () => shell.controller.abort(new Interrupted(number))
        let calls = 0
        onCall = () => ++calls === when && interrupt()
        if (when === 0) interrupt()
        else if (when instanceof RegExp) {
          const { write } = shell.stdout
          shell.stdout.write = data => {
            write(data)
            if (when.test(String(data))) interrupt()
          }
        } else if (typeof when === 'object')
          stdin
            .once('data', () => setImmediate(interrupt))
            .pause()
            .write(when.input)
        const { exit, text } = await run(line, shell)
        // A benchmark without any operation has failed.
        if (line.startsWith('bench set') && exit === 1) continue
        assert.equal(exit, isEndless ? 0 : 128 + number, text)
        assert.doesNotMatch(text, /\n +at /)
      }
    })
  }
})
