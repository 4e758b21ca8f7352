import assert from 'node:assert/strict'
import { execFile } from 'node:child_process'
import { mkdirSync, readdirSync, symlinkSync } from 'node:fs'
import { join } from 'node:path'
import { after, describe, it } from 'node:test'
import { Cluster, eventually, fastFlags } from '../support/cluster-harness.ts'
import { Load } from '../support/cluster-load.ts'
import { programPath } from '../support/cluster-program.ts'
import { SmallDisk } from '../support/small-disk.ts'

const mebibyte = 2 ** 20

function roundhouse(...args: string[]): Promise<{ readonly isOk: boolean; readonly stderr: string }> {
  return new Promise(resolve =>
    execFile(process.execPath, [programPath(), ...args], { timeout: 30_000 }, (error, _, stderr) =>
      resolve({ isOk: error === null, stderr }),
    ),
  )
}

describe('a node without space for the copy of a shard', () => {
  const disk = SmallDisk.create(224 * mebibyte)
  after(() => disk?.remove())
  const skip = disk === null ? 'this process may not mount a small file system' : false

  it('completes a backup and a move under writes, and says so if not even a checkpoint fits', {
    skip,
  }, async t => {
    const flags = [...fastFlags, '--disk-reserve', '0B']
    await Cluster.with({ nodes: 0, shardCount: 1, flags }, async cluster => {
      const sender = await cluster.add()
      mkdirSync(join(disk!.path, sender.id))
      symlinkSync(join(disk!.path, sender.id), sender.dataDir)
      sender.start()
      await cluster.settled()
      const options = { writers: 4, readers: 1, pick: () => sender.address }
      const large = new Load(cluster.client, { ...options, prefix: 'large', keys: 160, valueBytes: 100_000 })
      const small = new Load(cluster.client, { ...options, prefix: 'small', keys: 20, writers: 1 })
      await large.fill()
      await small.fill()
      const backUp = (name: string) =>
        roundhouse('backup', join(cluster.directory, name), '--node', sender.address, '--full-speed')
      const assertRejected = async () => {
        const { isOk, stderr } = await backUp('second')
        assert.equal(isOk, false)
        assert.match(stderr, /node node1: it has no disk space for a checkpoint of shard 0 \(.*\); free some/)
      }
      // This also checkpoints the shard.
      assert.equal((await backUp('first')).isOk, true)
      const hasNoCopy = () => readdirSync(join(sender.dataDir, 'snapshots')).length === 0
      await eventually('the copy is deleted', 10_000, hasNoCopy)

      // Not even a checkpoint fits. This comes first, because a snapshot that is read in place leaves free pages behind.
      await new Load(cluster.client, {
        ...options,
        prefix: 'more',
        keys: 1,
        writers: 1,
        valueBytes: 500_000,
      }).fill()
      disk!.fill()
      await assertRejected()

      disk!.empty()
      await cluster.settled()
      assert.equal((await backUp('second')).isOk, true)
      // After a failed write, a node counts as full for `noSpaceHoldMs`, which can outlast the backup.
      await eventually('writes are accepted again', 20_000, () =>
        cluster.client.run(sender.address, { command: 'SET', key: 'probe', args: ['x'] }),
      )
      await eventually('the copy is deleted', 10_000, hasNoCopy)

      // This is less than the shard, but more than one writer adds to the journal within the deadlines below. Without a
      // reserve, the journal gives way only after a failed write, and the writer would get DISK_FULL.
      disk!.fill(15 * mebibyte)
      const loggedBefore = sender.output.length
      small.start()
      // A load that outlived a failure would keep the process alive.
      t.after(() => small.stop())
      const inPlace = await backUp('in-place')
      assert.ok(inPlace.isOk, inPlace.stderr)
      const receiver = await cluster.add()
      receiver.start()
      await cluster.settled()
      await small.writesMore(25)
      await small.stop()
      assert.doesNotMatch(sender.output.slice(loggedBefore), /"level":"error"|snapshot failed/)
      assert.equal(hasNoCopy(), true)

      disk!.empty()
      assert.equal((await roundhouse('verify', '--node', sender.address)).isOk, true)
      for (const load of [large, small]) {
        await load.verify([sender.address, receiver.address])
        assert.deepEqual(load.violations, [])
      }
    })
  })
})
