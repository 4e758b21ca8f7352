/** One join goes through all failures in turn, because each would otherwise need new processes and data. */
import assert from 'node:assert/strict'
import { closeSync, openSync, readdirSync, symlinkSync, truncateSync, writeSync } from 'node:fs'
import { join } from 'node:path'
import { after, describe, it } from 'node:test'
import { Cluster, eventually, fastFlags } from '../support/cluster-harness.ts'
import type { NodeProcess } from '../support/cluster-node.ts'
import { SmallDisk } from '../support/small-disk.ts'
import { checkShards, keyBytes, loadShards } from './shard-data.ts'

const mebibyte = 2 ** 20
const waitMs = 60_000
const flags = [...fastFlags, '--rebalance-bandwidth', '4MiB']

/** Runs `cause`, and waits until the node logs a line that matches. */
async function logs(node: NodeProcess, line: RegExp, cause: () => unknown): Promise<void> {
  const from = node.output.length
  await cause()
  await eventually(`${node.id} logs ${line}`, waitMs, () => line.test(node.output.slice(from)))
}

describe('a snapshot', () => {
  const shared = Cluster.shared({ nodes: 1, shardCount: 1, flags })
  const disk = SmallDisk.create(224 * mebibyte)
  after(() => disk?.remove())

  /** Freezes the receiver once it has downloaded another part of the rows, so that the download cannot end too soon. */
  async function interrupt(cluster: Cluster): Promise<void> {
    const receiver = cluster.node(2)
    const received = async () =>
      (await cluster.client.stats(receiver.address)).counters.snapshot_bytes_received!
    const before = await received().catch(() => 0)
    await eventually('the download continues', waitMs, async () => (await received()) > before + mebibyte / 4)
    receiver.freeze()
  }

  /** The rows of the sender's copies of the shard. Those of the meta shard come without records. */
  function rowsOf({ dataDir }: NodeProcess): string[] {
    const directory = join(dataDir, 'snapshots')
    return readdirSync(directory)
      .filter(id => readdirSync(join(directory, id)).some(name => name.startsWith('log.')))
      .map(id => join(directory, id, 'rows.0'))
  }

  it(
    'continues after kill -9 of the receiver and of the sender',
    shared(async cluster => {
      await loadShards(cluster)
      const [sender, receiver] = [cluster.node(1), await cluster.add()]
      if (disk !== null) symlinkSync(disk.path, receiver.dataDir)
      receiver.start()
      await interrupt(cluster)
      await receiver.kill()
      receiver.start()
      await interrupt(cluster)
      await sender.kill()
      await logs(receiver, /snapshot pull failed/, () => receiver.resume())
      sender.start()
      await interrupt(cluster)
    }),
  )

  /** Damages the sender's copy, and interrupts the download of the next one. */
  async function damage(cluster: Cluster, harm: (path: string) => void, what: string): Promise<void> {
    const [sender, receiver] = [cluster.node(1), cluster.node(2)]
    const damaged = rowsOf(sender)
    for (const path of damaged) harm(path)
    await logs(sender, new RegExp(`rows\\.0.*${what}.*will be made again`), () => receiver.resume())
    await eventually('there is another copy', waitMs, () =>
      rowsOf(sender).some(path => !damaged.includes(path)),
    )
    await interrupt(cluster)
  }

  it(
    'is made again if its file is truncated',
    shared(cluster => damage(cluster, path => truncateSync(path, keyBytes), 'the file is truncated')),
  )

  it(
    'is made again if a block is damaged',
    shared(cluster => damage(cluster, overwrite, 'checksum mismatch')),
  )

  it(
    'waits while the disk of the receiver is full',
    { skip: disk === null && 'this process may not mount a small file system' },
    shared(async cluster => {
      const receiver = cluster.node(2)
      disk!.fill()
      await logs(receiver, /no space left on device.*snapshot pull failed/, () => {
        receiver.resume()
      })
      disk!.empty()
      await interrupt(cluster)
    }),
  )

  it(
    'has every key and record in the end, even after kill -9 around its install',
    shared(async cluster => {
      const receiver = cluster.node(2)
      receiver.resume()
      await eventually('the download ends', waitMs, async () => {
        const { lagging } = await cluster.status(cluster.node(1))
        return lagging.every(({ bytes }) => bytes < mebibyte)
      })
      await receiver.kill()
      receiver.start()
      await cluster.settled()
      await eventually('the copies are deleted', waitMs, () => rowsOf(cluster.node(1)).length === 0)
      await checkShards(cluster.node(1), receiver)
    }),
  )
})

function overwrite(path: string): void {
  const file = openSync(path, 'r+')
  assert.equal(writeSync(file, 'damage', keyBytes), 6)
  closeSync(file)
}
