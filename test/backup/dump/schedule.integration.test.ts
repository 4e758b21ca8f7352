import assert from 'node:assert/strict'
import { mkdtemp, readdir, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { after, before, describe, it } from 'node:test'
import { BackupSchedule, type ScheduleOptions } from '../../../src/backup/dump/schedule.ts'
import { sourceOf } from '../../../src/cli/backup/backup-source.ts'
import { Nodes } from '../../../src/cli/core/connection.ts'
import { type Client, connect } from '../../../src/client/entry.ts'
import { silentLogger } from '../../../src/lib/logger.ts'
import { type Cluster, startCluster } from '../../../src/testing.ts'
import { fakeShell } from '../../cli/fake-cluster.ts'

describe('scheduled backups', () => {
  let cluster: Cluster
  let client: Client
  let directory: string
  before(async () => {
    directory = await mkdtemp(join(tmpdir(), 'roundhouse-schedule-'))
    cluster = await startCluster({ nodes: 1, shardCount: 2 })
    client = await connect(cluster.addresses)
  })
  after(async () => {
    await client?.close()
    await cluster?.stop()
    await rm(directory, { recursive: true, force: true })
  })

  it('run when due or after a restore, are pruned to the configured count, and report failures', async () => {
    const input = { options: { timeout: '60s' }, positionals: [], problems: [] }
    const nodes = Nodes.from(input, fakeShell({ ROUNDHOUSE_NODE: cluster.addresses[0]! }))
    const source = await sourceOf(nodes)
    let check: (() => void) | null = null
    let wallMs = Date.now()
    let [reserveBytes, restoresEnded, isEmpty] = [0, 0, true]
    const created: Parameters<ScheduleOptions['note']>[0][] = []
    const clock = {
      now: () => performance.now(),
      wall: () => wallMs,
      after: (_: number, run: () => void) => {
        check = run
        return () => {}
      },
    }
    const schedule = () =>
      new BackupSchedule({
        directory: join(directory, 'backups'),
        intervalMs: 3_600_000,
        keep: 2,
        clock,
        log: silentLogger,
        reserveBytes,
        isResponsible: () => true,
        backups: () => created.toReversed(),
        restoresEnded: () => restoresEnded,
        isEmpty: async () => isEmpty,
        source: () => source,
        report: async () => {},
        note: async backup => void created.push(backup),
      })
    const next = async (count: number) => {
      const one = schedule()
      one.start()
      check!()
      const untilMs = performance.now() + 30_000
      while (created.length < count && performance.now() < untilMs)
        await new Promise(resolve => setTimeout(resolve, 20))
      assert.equal(created.length, count)
      await one.close()
    }
    const idle = schedule()
    idle.start()
    check!()
    await idle.close()
    assert.deepEqual(await readdir(directory), [], 'a new cluster waits for its first data')
    isEmpty = false
    await client.set('a', '1')
    for (let i = 1; i <= 3; i++) {
      await next(i)
      // A restore makes the next one due at once.
      if (i === 1) restoresEnded++
      wallMs += i === 1 ? 1_000 : 3_600_000
    }
    assert.deepEqual(
      created.map(({ keys, error }) => [keys, error]),
      [
        [1, ''],
        [1, ''],
        [1, ''],
      ],
    )
    assert.equal((await readdir(join(directory, 'backups'))).length, 2)
    reserveBytes = 2 ** 60
    await next(4)
    assert.match(created[3]!.error, /bytes free, but/)
    assert.equal((await readdir(join(directory, 'backups'))).length, 2)
    nodes.close()
  })
})
