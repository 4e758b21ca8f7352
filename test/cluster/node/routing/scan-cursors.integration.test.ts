import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { shardingOf } from '../../../../src/base/api/slot.ts'
import { type Bytes, fromLatin1, toLatin1 } from '../../../../src/base/lib/bytes.ts'
import { Prng } from '../../../../src/base/lib/prng.ts'
import { parsePeerRequest } from '../../../../src/cluster/node/peer-methods.ts'
import type { Call } from '../../../../src/cluster/node/ports.ts'
import { ScanCursors } from '../../../../src/cluster/node/routing/scan-cursors.ts'
import { encodeEnvelope } from '../../../../src/core/commands/machine/envelope.ts'
import { CursorCache, type Scan, shardOfPage } from '../../../../src/core/commands/shared/numeric-cursors.ts'
import { parseCall } from '../../../../src/core/commands/table.ts'
import { Shard } from '../../../core/commands/shard.ts'
import { fixedSharding } from '../../../support/fixed-sharding.ts'

const { signal } = new AbortController()
const key = fromLatin1('big')
const scans: readonly Scan[] = [
  { command: 'SCAN', database: 0, key: null },
  ...(['HSCAN', 'SSCAN', 'ZSCAN'] as const).map(command => ({ command, database: 0, key })),
]
const count = 400

/** Three nodes in front of one shard that holds `count` keys or elements. */
class Nodes {
  readonly shard = new Shard()
  readonly names: readonly string[]
  readonly scan: Scan
  readonly nodes = [0, 1, 2].map(id => this.start(id))
  searchedPages = 0

  constructor(scan: Scan, prefix = 'user:') {
    this.scan = scan
    this.names = Array.from({ length: count }, (_, i) => `${prefix}${i}`)
    const add = { SCAN: 'SET $ v', HSCAN: 'HSET big $ v', SSCAN: 'SADD big $', ZSCAN: 'ZADD big 1 $' }[
      scan.command
    ]
    for (const name of this.names) this.write(add.replace('$', name))
  }

  start(id: number, cacheBytesMax = 1_000_000): ScanCursors {
    const cache = new CursorCache()
    cache.reset(cacheBytesMax)
    return new ScanCursors({
      sharding: fixedSharding(1),
      timeoutMsMax: 1_000,
      cache,
      others: () => ['0', '1', '2'].filter(other => other !== String(id)),
      peers: {
        request: async (address, _method, body) =>
          JSON.stringify({
            position: this.nodes[Number(address)]!.cached(parsePeerRequest('SCAN.POSITION', body).id),
          }),
      },
      execute: async (call: Call) => {
        this.searchedPages++
        return { reply: this.page(call.args), revision: 0, lagMs: 0 }
      },
    })
  }

  restartAll(cacheBytesMax?: number): void {
    for (const id of this.nodes.keys()) this.nodes[id] = this.start(id, cacheBytesMax)
  }

  write(line: string): void {
    const operations = [this.shard.operation(...(line.split(' ') as [string]))]
    this.shard.apply(encodeEnvelope({ timestampMs: this.shard.nowMs, session: null, operations, level: 4 }))
  }

  remove(name: string): void {
    this.write(
      `${{ SCAN: 'DEL', HSCAN: 'HDEL big', SSCAN: 'SREM big', ZSCAN: 'ZREM big' }[this.scan.command]} ${name}`,
    )
  }

  private page(args: readonly Bytes[]) {
    const result = this.shard.machine.read(parseCall(this.scan.command, args).command, args, {
      wallNowMs: null,
    })
    assert.ok(result.kind === 'reply' && result.reply.kind === 'list')
    return result.reply
  }

  /** Scans to the end with each page on the next node. */
  async run(afterPage: (names: readonly string[]) => void = () => {}): Promise<string[]> {
    const { scan } = this
    const seen: string[] = []
    for (let cursor = 0, page = 0; page === 0 || cursor !== 0; page++) {
      assert.ok(page < 200, 'the scan does not end')
      const node = this.nodes[page % 3]!
      const args = [await node.decode(scan, cursor, signal), fromLatin1('COUNT'), fromLatin1('50')]
      const reply = this.page(scan.command === 'SCAN' ? args : [key, ...args])
      // The router turns "the start of the shard after the last" into the end.
      cursor = toLatin1(reply.cursor!) === '1.' ? 0 : node.encode(scan, reply.cursor!)
      assert.ok(Number.isSafeInteger(cursor) && cursor >= 0)
      const names = reply.items.map(item => toLatin1(item.key!))
      seen.push(...names)
      afterPage(names)
    }
    return seen.sort()
  }
}

for (const scan of scans)
  describe(`the numeric cursor of ${scan.command}`, () => {
    it('continues on any node without duplicates and without a search', async () => {
      const nodes = new Nodes(scan)
      assert.deepEqual(await nodes.run(), nodes.names.toSorted())
      assert.equal(nodes.searchedPages, 0)
    })

    it('continues without duplicates if all nodes restart after every page, or cache nothing', async () => {
      const nodes = new Nodes(scan, 'x'.repeat(600))
      assert.deepEqual(await nodes.run(() => nodes.restartAll()), nodes.names.toSorted())
      nodes.restartAll(1)
      assert.deepEqual(await nodes.run(), nodes.names.toSorted())
    })

    it('omits nothing if positions are lost and their names are deleted', async () => {
      const nodes = new Nodes(scan)
      const random = new Prng(5)
      let losses = 0
      const seen = await nodes.run(names => {
        if (random.below(2) === 0 || losses === 0) nodes.restartAll()
        if (losses++ < 8) nodes.remove(names.at(-1)!)
      })
      assert.deepEqual([...new Set(seen)], nodes.names.toSorted())
    })
  })

describe('a foreign cursor', () => {
  it('of release 0.10 names the same shard and has the same ID', () => {
    const cache = new CursorCache()
    for (const shards of [2, 64, 4_096]) {
      const cursor = 2 ** 32 + 987_654_321 * shards + 1
      const found = cache.resolve(scans[0]!, shardingOf({ shardCount: shards }), cursor)
      assert.deepEqual('pages' in found && [shardOfPage(found.pages.next().value as Bytes[]), found.id], [
        1,
        `${cursor} `,
      ])
      assert.equal(
        (cache.issue(scans[0]!, shardingOf({ shardCount: shards }), fromLatin1('1.YQ')) - 2 ** 32) % shards,
        1,
      )
    }
  })

  it('starts from the beginning instead of at the position of another scan', async () => {
    const [node] = new Nodes({ command: 'HSCAN', database: 0, key }).nodes
    const ofOtherKey = node!.encode(
      { command: 'HSCAN', database: 0, key: fromLatin1('secret') },
      fromLatin1('.c2VjcmV0'),
    )
    for (const cursor of [ofOtherKey, 1, 17, 2 ** 40, 2 ** 64])
      assert.equal(toLatin1(await node!.decode({ command: 'HSCAN', database: 0, key }, cursor, signal)), '0')
  })
})
