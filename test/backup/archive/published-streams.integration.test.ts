import assert from 'node:assert/strict'
import { mkdtemp, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { it } from 'node:test'
import { connect } from '../../../src/client/entry.ts'
import { Writes } from '../../../src/cluster/shard/writes/writes.ts'
import type { Envelope } from '../../../src/core/commands/machine/envelope.ts'
import { startCluster } from '../../../src/testing.ts'
import { archived, contentOf, moment, run } from './cli.ts'

it('rolls forward to the old or the new records of a stream that is published by a slow clock', async t => {
  const root = await mkdtemp(join(tmpdir(), 'roundhouse-published-'))
  const [directory, plain] = [join(root, 'backups'), join(root, 'plain')]
  const settings = { backup_dir: directory, backup_continuous: 'true' }
  const cluster = await startCluster({ nodes: 1, shardCount: 2, settings })
  const client = await connect({ addresses: cluster.addresses, timeout: 60_000 })
  t.after(async () => {
    await client.close()
    await cluster.stop()
    await rm(root, { recursive: true, force: true })
  })
  await archived(directory)
  await client.streams.create('orders', { partitions: 2 })
  for (const partition of [0, 1, 1]) await client.produce('orders', 'x', { partition })
  await run(cluster, 'backup', plain, '--full-speed')
  const recordsAt = async (time: string) =>
    (await contentOf(null, '--from', directory, '--at', time)).filter(line => line.includes('"offset"'))
      .length

  // The clock of the meta shard's leader reaches this time only after the restore.
  const time = await moment()
  const writes = Writes.prototype as unknown as { envelopeOf(...args: unknown[]): Envelope }
  const { envelopeOf } = writes
  const slow = t.mock.method(writes, 'envelopeOf', function (this: unknown, ...args: unknown[]) {
    const envelope = envelopeOf.apply(this, args)
    const isMeta = envelope.operations.some(({ command }) => command.startsWith('META.'))
    return isMeta ? { ...envelope, timestampMs: Date.parse(time) } : envelope
  })
  await run(cluster, 'restore', plain, '--stream', 'orders', '--overwrite')
  slow.mock.restore()
  await client.produce('orders', 'y')
  const later = await moment()
  await archived(directory)
  assert.deepEqual([await recordsAt(time), await recordsAt(later)], [3, 4])
})
