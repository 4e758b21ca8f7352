import assert from 'node:assert/strict'
import { mkdtemp, rm, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { after, before, describe, it } from 'node:test'
import { finishedManifest } from '../../../src/backup/format/unfinished.ts'
import { directoryStorage } from '../../../src/backup/objects/storage.ts'
import { newNote } from '../../../src/backup/restore/note.ts'
import { AdminClient, RestoreRequest } from '../../../src/base/gen/roundhouse/v1/admin.ts'
import { eventually } from '../../operations/fault.ts'
import { auditStream, passwordOf, type Setup } from '../../operations/setup.ts'
import { Site } from '../../operations/site.ts'
import { runSubcommand } from '../../operations/subcommand.ts'

const setup: Setup = {
  hasUsers: true,
  hasAudit: true,
  forbidden: ['flush', 'delete-stream', 'truncate-stream'],
  hasProcesses: false,
  hasLittleMemory: false,
  hasSecondOperator: false,
  hasConsumer: false,
}
const login = { user: 'operator', password: passwordOf('operator') }

async function run({ addresses }: Site, line: string): Promise<string> {
  const { status, text } = await runSubcommand(line.split(' '), addresses, login, 60_000)
  assert.equal(status, 0, text)
  return text
}

describe('a cluster with users, an audit stream and --forbid', () => {
  let directory: string
  const clusters: Site[] = []
  const start = async (settings = {}) => {
    const site = new Site(
      { nodes: 1, shardCount: 2, settings },
      setup,
      join(directory, `${clusters.length}`),
      () => {},
    )
    clusters.push(site)
    await site.start(1)
    return site
  }
  const audited = (cluster: Site, event: RegExp) =>
    eventually('no audit event', async () =>
      assert.match(await run(cluster, `consume ${auditStream}`), event),
    )
  const assertRestored = async (cluster: Site) => {
    assert.match(await run(cluster, 'get greeting'), /hello/)
    assert.match(await run(cluster, 'consume orders'), /bread/)
  }

  before(async () => {
    directory = await mkdtemp(join(tmpdir(), 'roundhouse-settings-'))
    await writeFile(join(directory, 'lines'), 'bread\n')
    const lost = await start()
    for (const line of [
      'set greeting hello',
      'stream create orders',
      `produce orders --file ${directory}/lines`,
    ])
      await run(lost, line)
    await audited(lost, /create stream orders/)
    await run(lost, `backup ${directory}/physical --full-speed`)
    await run(lost, `backup ${directory}/jsonl --full-speed --format jsonl`)
    await run(lost, `export --file ${directory}/export`)
  })
  after(async () => {
    await Promise.all(clusters.map(each => each.stop()))
    await rm(directory, { recursive: true, force: true })
  })

  it('is restored into one that waits for it, and its old events under another name', async () => {
    const cluster = await start({ await_restore: 'true' })
    assert.match(await run(cluster, `restore ${directory}/physical`), /--stream audit-log --as NAME/)
    await assertRestored(cluster)
    await audited(cluster, /"what":"restore"/)
    await run(cluster, `restore ${directory}/physical --stream ${auditStream} --as old`)
    assert.match(await run(cluster, 'consume old'), /create stream orders/)
  })

  it('says how to end a restore whose repetition may not replace a stream', async () => {
    const cluster = await start()
    for (const line of ['stream create orders', `produce orders --file ${directory}/lines`])
      await run(cluster, line)
    const path = `${directory}/physical`
    const manifest = await finishedManifest(directoryStorage(path))
    const note = newNote(manifest, { prefixes: [], streams: [], as: null }, null)
    const request = RestoreRequest.create({
      note: JSON.stringify(note),
      restoreId: note.nonce,
      holdsClients: true,
    })
    await cluster.node(cluster.addresses[0]!).call('write', AdminClient, admin => admin.restore, request)
    const { text } = await runSubcommand(['restore', path, '--overwrite'], cluster.addresses, login, 60_000)
    assert.match(text, /--forbid delete-stream; the restore is unfinished: --keep-existing completes it/)
    await run(cluster, `restore ${path} --keep-existing`)
    await assertRestored(cluster)
  })

  for (const [command, file] of [
    ['restore', 'jsonl'],
    ['import', 'export'],
  ])
    it(`is copied by ${command} into one that has audit events and an empty stream`, async () => {
      const cluster = await start()
      const empty = command === 'restore' ? 'orders' : 'other'
      await run(cluster, `stream create ${empty} --partitions 3`)
      await audited(cluster, /create stream/)
      assert.match(await run(cluster, `${command} ${directory}/${file}`), /stream audit-log/)
      await assertRestored(cluster)
    })
})
