import assert from 'node:assert/strict'
import { after, before, describe, it } from 'node:test'
import { type BackupRun, type BackupSource, backUp } from '../../../src/backup/dump/backup.ts'
import { fullSpeed } from '../../../src/backup/dump/pace.ts'
import { checkShards } from '../../../src/backup/format/checks.ts'
import { readManifest } from '../../../src/backup/format/manifest.ts'
import { finishedManifest } from '../../../src/backup/format/unfinished.ts'
import type { ObjectStore } from '../../../src/backup/objects/ports.ts'
import { Storage } from '../../../src/backup/objects/storage.ts'
import { type Client, connect } from '../../../src/client/entry.ts'
import { type Cluster, startCluster } from '../../../src/testing.ts'
import { sourceOf } from '../../../src/tools/cli/backup/backup-source.ts'
import { Nodes } from '../../../src/tools/cli/core/connection.ts'
import { injected, MemoryStore } from '../objects/memory-store.ts'

const { signal } = new AbortController()
let cluster: Cluster
let client: Client
let nodes: Nodes
let source: BackupSource & { close(): void }

before(async () => {
  cluster = await startCluster({ nodes: 1, shardCount: 1 })
  client = await connect(cluster.addresses)
  nodes = new Nodes(cluster.addresses, 20_000, signal)
  source = await sourceOf(nodes, true)
})
after(async () => {
  source?.close()
  nodes?.close()
  await client?.close()
  await cluster?.stop()
})

const write = (storage: Storage, options: Partial<BackupRun> = {}) =>
  backUp(source, {
    storage,
    signal,
    openState: null,
    hasBarrier: false,
    since: null,
    pace: fullSpeed,
    onProgress: () => {},
    ...options,
  })

/** The same objects, for a process with delays and failures of its own. */
function viewOf({ objects }: MemoryStore, before: MemoryStore['before']): Storage {
  const view: ObjectStore = Object.assign(new MemoryStore(), { objects, before })
  return new Storage(view)
}

const failingAt = (pattern: RegExp) => (operation: string, name: string) => {
  if (operation === 'create' && pattern.test(name)) throw injected('EIO')
}

async function assertIntact(storage: Storage): Promise<void> {
  const { shards } = await finishedManifest(storage)
  assert.deepEqual([...(await checkShards(storage, shards, { signal })).values()], [])
}

describe('two backups into one directory', () => {
  it('leave the complete one intact if the other has listed its files before', async () => {
    const store = new MemoryStore()
    await assert.rejects(write(viewOf(store, failingAt(/unfinished-1/))), /EIO/)
    let complete: string[] = []
    const late = viewOf(store, async operation => {
      if (operation !== 'create' || complete.length > 0) return
      await write(new Storage(store))
      complete = store.names
      await client.incr('n')
    })
    await assert.rejects(write(late), /another backup is writing/)
    assert.deepEqual(store.names, complete)
    await assertIntact(new Storage(store))
  })

  it('do not complete one whose files the other has replaced', async () => {
    const store = new MemoryStore()
    const paused = viewOf(store, async (operation, name) => {
      if (operation !== 'create' || name !== 'manifest.json') return
      await client.incr('n')
      await assert.rejects(write(viewOf(store, failingAt(/manifest/)), { hasBarrier: true }), /EIO/)
    })
    await assert.rejects(write(paused), /another backup is writing/)
    assert.equal(await readManifest(new Storage(store)), null)
    await write(new Storage(store))
    await assertIntact(new Storage(store))
  })

  it('report the other one instead of the unfinished file that it has deleted', async () => {
    const store = new MemoryStore()
    const replaced = viewOf(store, async (operation, name) => {
      if (operation !== 'create' || !name.startsWith('shard')) return
      await assert.rejects(write(viewOf(store, failingAt(/shard/))), /EIO/)
      throw injected('ENOENT')
    })
    await assert.rejects(write(replaced), /another backup is writing/)
  })

  it('leave the complete one intact if the other is reusing an earlier backup', async () => {
    const [store, since] = [new MemoryStore(), new Storage(new MemoryStore())]
    await write(since)
    let hasPaused = false
    const paused = viewOf(store, async (operation, name) => {
      if (operation !== 'create' || !name.startsWith('shard') || hasPaused) return
      hasPaused = true
      await client.incr('n')
      await write(new Storage(store))
    })
    await assert.rejects(write(paused, { since }), /another backup is writing/)
    await assertIntact(new Storage(store))
  })
})

it('a directory of backups names its newest complete one', async () => {
  const store = new MemoryStore()
  for (const name of ['1/manifest.json', '2/manifest.json', '3/unfinished.json'])
    store.objects.set(name, Buffer.alloc(0))
  await assert.rejects(
    finishedManifest(new Storage(store)),
    /name one of the backups in it, such as memory\/2$/,
  )
})
