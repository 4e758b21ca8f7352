import assert from 'node:assert/strict'
import { existsSync, mkdirSync, readdirSync, readFileSync, rmSync, symlinkSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { after, describe, it } from 'node:test'
import { credentials } from '@grpc/grpc-js'
import {
  ConsumeRequest,
  type ConsumeResponse,
  From,
  LogClient,
  ProduceRequest,
} from '../../src/base/gen/log/v1/log.ts'
import { Prng } from '../../src/base/lib/prng.ts'
import { Cluster, eventually } from '../support/cluster-harness.ts'
import { Load, textOf } from '../support/cluster-load.ts'
import type { NodeProcess } from '../support/cluster-node.ts'
import { SmallDisk } from '../support/small-disk.ts'

const soon = () => Date.now() + 20_000
const mebibyte = 2 ** 20

/** Lets the test make fdatasync fail or stall on any node. */
const sickDisks = { NODE_OPTIONS: `--import ${new URL('./sick-disk.mjs', import.meta.url).href}` }
const print = (node: NodeProcess, order: 'fail' | 'stall' | 'full') =>
  writeFileSync(`${node.dataDir}.sick`, order)
const heal = (node: NodeProcess) => rmSync(`${node.dataDir}.sick`)

const loadOf = (
  cluster: Cluster,
  prefix: string,
  more: Partial<ConstructorParameters<typeof Load>[1]> = {},
) => new Load(cluster.client, { prefix, keys: 200, writers: 8, readers: 2, pick: cluster.anyNode, ...more })

describe('a failing disk', () => {
  const shared = Cluster.shared({ shardCount: 8, env: sickDisks })

  it(
    'stops only its node when fdatasync fails, and names the file; a restart reports a full disk and succeeds on a healthy one',
    shared(async cluster => {
      const node = cluster.node(2)
      const load = loadOf(cluster, 'failed')
      await load.fill()
      load.start()
      const ended = () =>
        Promise.race([node.ended, new Promise<null>(resolve => setTimeout(resolve, 100, null))])
      const failAndStartWithoutSpace = async () => {
        await load.writesMore(50)
        const failedFrom = node.output.length
        print(node, 'fail')
        assert.deepEqual(await eventually('the node ends', 20_000, ended), { code: 1, signal: null })
        const lines = node.output.slice(failedFrom).split('\n')
        assert.match(
          lines.filter(line => line.includes('"level":"error"')).join('\n'),
          new RegExp(`${node.dataDir}/journal/segment-\\d+: EIO: i/o error, fdatasync`),
        )
        await load.writesMore(200)

        print(node, 'full')
        writeFileSync(join(node.dataDir, 'reserve'), 'kept for this')
        const startedFrom = node.output.length
        node.start()
        return eventually('the node ends or serves', 30_000, async () =>
          node.output.includes('"msg":"ready"', startedFrom) ? 'serves' : await ended(),
        )
      }
      // A start must write unless the journal is sealed, which it is if the failed sync happened to be that of a seal.
      let outcome = await failAndStartWithoutSpace()
      for (let again = 0; again < 3 && outcome === 'serves'; again++)
        outcome = await failAndStartWithoutSpace()
      assert.deepEqual(outcome, { code: 1, signal: null })
      assert.match(
        node.output.trimEnd().split('\n').at(-1)!,
        /"code":"DATA_DIR".*not enough disk space to start \(ENOSPC: no space left on device\); its reserve was released/,
      )
      assert.equal(existsSync(join(node.dataDir, 'reserve')), false)

      heal(node)
      node.start()
      await cluster.settled()
      await load.stop()
      await load.verify(cluster.nodes.map(each => each.address))
      assert.deepEqual(load.violations, [])
    }),
  )

  it(
    'that hangs moves leadership to other nodes within seconds, and recovers without a restart',
    shared(async (cluster, t) => {
      const node = cluster.node(1)
      const load = loadOf(cluster, 'hung')
      await load.fill()
      load.start()
      const led = await eventually('the node leads again', 20_000, async () => {
        const { nodes } = await cluster.status(cluster.node(2))
        return nodes.find(each => each.nodeId === node.id)!.leaders
      })
      await load.writesMore(50)
      print(node, 'stall')
      const stalledMs = Date.now()
      await eventually('others lead all shards', 30_000, async () => {
        const { shards, meta } = await cluster.status(cluster.node(2))
        return [...shards, meta!].every(({ leader }) => leader !== '' && leader !== node.id)
      })
      t.diagnostic(`${led} shards had other leaders ${Date.now() - stalledMs} ms after the disk hung`)
      await load.writesMore(200)
      await eventually('status says so', 30_000, async () => {
        const { nodes } = await cluster.status(cluster.node(3))
        return nodes.find(each => each.nodeId === node.id)!.disk === 'hung'
      })
      const pid = node.pid
      heal(node)
      await eventually('status says that it is well', 20_000, async () => {
        const { nodes } = await cluster.status(cluster.node(3))
        return nodes.every(each => each.disk === 'ok')
      })
      await cluster.settled()
      await load.stop()
      assert.equal(node.pid, pid)
      await load.verify(cluster.nodes.map(each => each.address))
      assert.deepEqual(load.violations, [])
    }),
  )
})

describe('bit flips on the disk of a stopped node', () => {
  it('are detected after an unclean stop, never served, and repaired from the other replicas', async t => {
    await Cluster.with({ shardCount: 8 }, async cluster => {
      const load = loadOf(cluster, 'rot', { keys: 400, valueBytes: 300 })
      await load.fill()
      const node = cluster.node(3)
      const addresses = cluster.nodes.map(each => each.address)
      /**
       * Stops the node so that all rows are checkpointed, damages its files, and starts it as if it had been killed.
       */
      const damage = async (harm: () => void): Promise<() => string> => {
        const from = node.output.length
        assert.deepEqual(await node.stop(), { code: 0, signal: null })
        rmSync(join(node.dataDir, 'CLEAN'))
        harm()
        node.start()
        await eventually('the scrub is through', 60_000, () =>
          /scrub after an unclean stop/.test(node.output.slice(from)),
        )
        return () => node.output.slice(from)
      }
      const log = new LogClient(node.address, credentials.createInsecure())
      const values = Array.from({ length: 100 }, (_, i) => `record ${i} ${'.'.repeat(100)}`)
      await new Promise<void>((resolve, reject) =>
        log.produce(
          ProduceRequest.fromPartial({ records: values.map(value => ({ value: Buffer.from(value) })) }),
          error => (error === null ? resolve() : reject(error)),
        ),
      )
      const quarantinedIn = (output: string) =>
        output.match(/"replica":\d+,"why":[^\n]*is quarantined/g) ?? []

      load.start()
      const afterRows = await damage(() => flipRows(node, ['rot:123', 'rot:222', 'rot:321']))
      assert.match(afterRows(), /scrub: row|'s state: row/)
      await cluster.settled()
      const byRows = quarantinedIn(afterRows()).length
      assert.ok(byRows >= 1 && byRows <= 3, afterRows())
      await load.verify(addresses)

      const afterJournal = await damage(() => flipJournal(node, 5))
      assert.match(afterJournal(), /journal: damaged/)
      await cluster.settled()
      await load.verify(addresses)
      t.diagnostic(
        `replicas replaced: ${byRows} for 3 rows, ${quarantinedIn(afterJournal()).length} for 5 places of the journal`,
      )
      const afterRecords = await damage(() => flipRecord(node, 'record 50 '))
      assert.match(afterRecords(), /scrub: record \d+ of streams/)
      await eventually('the replica that had it is replaced', 20_000, () => {
        const [, replica] = /"replica":(\d+),"why":"scrub: record/.exec(afterRecords()) ?? []
        return replica !== undefined && !existsSync(join(node.dataDir, 'streams', replica))
      })
      await cluster.settled()
      const found: string[] = []
      const request = ConsumeRequest.fromPartial({ from: From.EARLIEST, idleMs: 0, linearizable: true })
      for await (const { record } of log.consumeStream(request) as AsyncIterable<ConsumeResponse>)
        found.push(record!.value.toString())
      log.close()
      assert.deepEqual(found, values)
      await load.stop()
      assert.deepEqual(load.violations, [])

      // The repaired data is intact, so the next start reports no corruption.
      const next = await damage(() => {})
      assert.deepEqual(quarantinedIn(next()), [])
    })
  })
})

/** Flips a bit at `flips` positions in the written part of the journal. */
function flipJournal(node: NodeProcess, flips: number): void {
  const random = new Prng(7)
  const directory = join(node.dataDir, 'journal')
  const name = readdirSync(directory).sort()[0]!
  const bytes = readFileSync(join(directory, name))
  let used = bytes.length
  while (used > 0 && bytes[used - 1] === 0) used--
  assert.ok(used > 10_000, 'the first segment is not the one in use')
  for (let index = 0; index < flips; index++) bytes[random.below(used - 4096)]! ^= 4
  writeFileSync(join(directory, name), bytes)
}

/** Flips a bit in every copy of a record in the stream files. */
function flipRecord(node: NodeProcess, needle: string): void {
  const directory = join(node.dataDir, 'streams')
  const files = readdirSync(directory, { recursive: true, encoding: 'utf8' }).filter(name =>
    name.endsWith('.store'),
  )
  let hits = 0
  for (const name of files) {
    const bytes = readFileSync(join(directory, name))
    const at = bytes.indexOf(needle)
    if (at < 0) continue
    bytes[at + needle.length]! ^= 4
    writeFileSync(join(directory, name), bytes)
    hits++
  }
  assert.equal(hits, 1, `${needle} is in a file`)
}

/** Flips a bit in every copy of these keys' values in the state file, because unused pages hold copies too. */
function flipRows(node: NodeProcess, keys: readonly string[]): void {
  const path = join(node.dataDir, 'state', 'data.mdb')
  const bytes = readFileSync(path)
  for (const key of keys) {
    let hits = 0
    for (let at = bytes.indexOf(key); at >= 0; at = bytes.indexOf(key, at + 1)) {
      // A value is a number padded with spaces. Other occurrences of the key are in branch pages.
      const index = at + key.length + 40
      if (bytes[index] !== 0x20) continue
      bytes[index] = 0x21
      hits++
    }
    assert.ok(hits > 0, `${key} is in the state`)
  }
  writeFileSync(path, bytes)
}

describe('full disks', () => {
  const disks = [SmallDisk.create(224 * mebibyte), SmallDisk.create(224 * mebibyte)]
  after(() => {
    for (const disk of disks) disk?.remove()
  })
  const skip = disks.includes(null) ? 'this process may not mount a small file system' : false

  it('are harmless on a minority, block only writes that add data on a majority, and recover automatically', {
    skip,
  }, async () => {
    const flags = ['--heartbeat-interval', '200ms', '--raft-tick', '25ms', '--disk-reserve', '8MiB']
    await Cluster.with({ nodes: 1, shardCount: 4, flags }, async cluster => {
      for (const disk of disks) {
        const node = await cluster.add()
        const directory = join(disk!.path, node.id)
        mkdirSync(directory)
        symlinkSync(directory, node.dataDir)
        node.start()
      }
      await cluster.settled()
      const { client, anyNode } = cluster
      const load = loadOf(cluster, 'full', { writers: 4, valueBytes: 1000 })
      await load.fill()
      const pids = cluster.nodes.map(node => node.pid)
      const diskOf = async (number: number) => {
        const { nodes } = await cluster.status(cluster.node(1))
        return nodes.find(each => each.nodeId === `node${number}`)!.disk
      }
      await eventually('the reserves are there', 20_000, async () => {
        const all = await Promise.all([2, 3].map(number => client.stats(cluster.node(number).address)))
        return all.every(({ counters }) => counters.disk_reserved_bytes === 8 * mebibyte)
      })

      load.start()
      disks[0]!.fill()
      await eventually('node2 says that it is full', 30_000, async () => (await diskOf(2)) === 'full')
      await load.writesMore(200)
      await eventually('it leads nothing', 20_000, async () => {
        const { nodes } = await cluster.status(cluster.node(1))
        return nodes.find(each => each.nodeId === 'node2')!.leaders === 0
      })
      await load.writesMore(100)
      await load.stop()

      disks[1]!.fill(6 * mebibyte)
      await eventually('node3 says that it is nearly full', 30_000, async () => (await diskOf(3)) !== 'ok')
      const set = { command: 'SET', key: 'full:new', args: ['v'] }
      const rejection = (description: string, address: () => string) =>
        eventually(description, 30_000, () =>
          client.run(address(), set).then(
            () => false,
            error => (error as { code?: string }).code === 'DISK_FULL',
          ),
        )
      await rejection('writes are refused', anyNode)
      // The write is rejected for any shard leader and through any node.
      for (const node of cluster.nodes) await rejection(`refused by ${node.id}`, () => node.address)
      assert.equal(
        Number(textOf(await client.read(anyNode, { command: 'GET', key: 'full:3' }, soon()))) > 0,
        true,
      )
      await client.session().write(anyNode, { command: 'DEL', key: 'full:gone' }, soon())
      disks[1]!.fill()
      await eventually('node3 says that it is full', 30_000, async () => (await diskOf(3)) === 'full')
      await rejection('writes are still refused', anyNode)
      assert.equal(
        Number(textOf(await client.read(anyNode, { command: 'GET', key: 'full:5' }, soon()))) > 0,
        true,
      )

      for (const disk of disks) disk!.empty()
      await eventually('writes go on', 20_000, () =>
        client.run(anyNode(), set).then(
          () => true,
          () => false,
        ),
      )
      await eventually('all say that they are well', 20_000, async () =>
        (await Promise.all([2, 3].map(diskOf))).every(each => each === 'ok'),
      )
      await cluster.settled()
      load.start()
      await load.writesMore(200)
      await load.stop()
      await load.verify(cluster.nodes.map(each => each.address))
      assert.deepEqual(load.violations, [])
      assert.deepEqual(
        cluster.nodes.map(node => node.pid),
        pids,
        'nobody was restarted',
      )
    })
  })
})
