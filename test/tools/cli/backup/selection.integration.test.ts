import assert from 'node:assert/strict'
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { after, before, describe, it } from 'node:test'
import { connect } from '../../../../src/client/entry.ts'
import { type Cluster, startCluster } from '../../../../src/testing.ts'
import { runSubcommand } from '../../../operations/subcommand.ts'

describe('a selection', () => {
  let clusters: Cluster[] = []
  const directory = mkdtempSync(join(tmpdir(), 'roundhouse-selection-'))
  const run = async (line: string) => {
    const args = line.replace('OLD', clusters[0]!.addresses[0]!).replace('DIR', directory).split(' ')
    const { status, text } = await runSubcommand(args, clusters[1]!.addresses, {}, 60_000)
    return `${status} ${text}`
  }
  before(async () => {
    clusters = await Promise.all([2, 2].map(shardCount => startCluster({ nodes: 1, shardCount })))
    const source = await connect(clusters[0]!.addresses)
    await source.set('user:1', 'ada')
    await source.streams.create('orders')
    await source.close()
    for (const line of ['backup DIR/backup', 'export --file DIR/lines'])
      assert.match(await run(`${line} --node OLD`), /^0 /)
  })
  after(async () => {
    await Promise.all(clusters.map(each => each.stop()))
    rmSync(directory, { recursive: true, force: true })
  })

  const imports = ['import DIR/lines --overwrite', 'import roundhouse://OLD --overwrite']
  const [restore, compare] = ['restore DIR/backup --overwrite', 'import roundhouse://OLD --compare']
  const exports = ['export --node OLD', 'export --from DIR/backup']
  const rows: [lines: string[], flags: string, expected: RegExp][] = [
    [[...imports, ...exports, restore, compare], '--prefix user: --stream orders', /^0 (?!.*matches no)/s],
    [[...imports, restore, compare], '--keys', /^0 (?!.*matches no)/s],
    [[...imports, ...exports, restore, compare], '--prefix user:*', /^1 .*try --prefix 'user:'/s],
    [[...imports, ...exports, restore], '--prefix job:', /^0 .*warning: --prefix "job:" matches no key/s],
    [[compare], '--prefix job:', /^1 (?!.*no differences).*matches no key/s],
    [[...imports, compare], '--exclude user:*', /^1 .*try --exclude 'user:'/s],
    [[...imports, ...exports], '--stream order', /^0 .*did you mean orders/s],
    [[restore, compare], '--stream order', /^1 .*did you mean orders/s],
    [[...exports, restore], '--database 3', /^0 .*--database 3 matches no key/s],
    [['mirror --from OLD --once'], '--streams orders,evnts', /^0 .*"evnts" matches no stream/s],
  ]
  for (const [lines, flags, expected] of rows)
    it(`is checked against the source: ${flags}`, async () => {
      for (const line of lines) {
        const result = await run(`${line} ${flags}`)
        assert.match(result, expected, `${line}: ${result}`)
      }
    })
})
