import assert from 'node:assert/strict'
import { Readable } from 'node:stream'
import { after, before, describe, it } from 'node:test'
import { Engine } from '../../../../src/client/core/engine.ts'
import { NodeLink } from '../../../../src/client/core/node-link.ts'
import { type Cluster, startCluster } from '../../../../src/testing.ts'
import { runCli } from '../../../../src/tools/cli/core/cli.ts'
import { promptSubcommand } from '../../../../src/tools/cli/core/prompt.ts'
import { fakeShell } from '../fake-cluster.ts'

let cluster: Cluster
before(async () => {
  cluster = await startCluster({ nodes: 1, shardCount: 4, settings: { message_timeout: '30s' } })
})
after(() => cluster.stop())

/** Each chunk arrives by itself. Returns the exit status, and both outputs in the order in which they were written. */
async function piped(chunks: readonly string[]): Promise<[number, string]> {
  const input = Readable.from(chunks.map(each => Buffer.from(each)))
  const shell = fakeShell({ ROUNDHOUSE_NODE: cluster.addresses[0]! }, false, input)
  const code = await runCli(['prompt', '--timeout', '60s'], { ...shell, stderr: shell.stdout }, [
    promptSubcommand(() => []),
  ])
  return [code, shell.stdout.text()]
}

describe('commands that are piped to the CLI', () => {
  it('share their requests', async t => {
    const requests = [
      t.mock.method(NodeLink.prototype, 'sendAtomic'),
      t.mock.method(Engine.prototype, 'execute'),
    ]
    const lines = Array.from({ length: 1_000 }, (_, i) => i)
    const [code, output] = await piped([lines.map(i => `INCR n${i % 10}\n`).join('')])
    assert.deepEqual([code, output], [0, lines.map(i => `(integer) ${Math.floor(i / 10) + 1}\n`).join('')])
    assert.ok(requests[0]!.mock.callCount() + requests[1]!.mock.callCount() < 100)
  })

  it('share their requests if they are conditional deletions', async t => {
    const lines = Array.from({ length: 100 }, (_, i) => i)
    await piped([lines.map(i => `SET d${i} ${i % 2}\n`).join('')])
    const alone = t.mock.method(Engine.prototype, 'execute')
    const [code, output] = await piped([lines.map(i => `DELEX d${i} IFEQ 1\nEXISTS d${i}\n`).join('')])
    const expected = lines.map(i => `(integer) ${i % 2}\n(integer) ${1 - (i % 2)}\n`)
    assert.deepEqual([code, output, alone.mock.callCount()], [0, expected.join(''), 0])
  })

  it('print the same as when each runs alone', async () => {
    const lines =
      `FLUSHALL; SET a 1; SET a 2 NX; SET a 3 GET; GET a; GET none; INCR a; LPUSH a x; GET; SET b 1 EX never; HSET h f 1 g 2
      HGETALL h; MSET x 1 y 2; MGET x none y; RPUSH l 1 2 3; BLPOP l 1; LRANGE l 0 -1; LPOP l 5; ZADD z 1.5 m; ZRANGE z 0 -1 WITHSCORES
      ZSCORE z m; XADD s 1-1 k v; XRANGE s - +; SADD set m; SMEMBERS set; SSCAN set 0; RENAME x w; RENAME x w; TYPE h; TTL a; DEL w y none
      EVAL "return {1,{KEYS[1]}}" 1 a; EVAL "return redis.call('NO')" 1 a; PUBLISH c m; GEO.SAVE n o 1 2; GEO.GET n o; SET "" v; # text
      SET d 1; DELEX d IFEQ 2; DELEX d IFREV 1; DELEX h IFEQ 1; DELEX d IF; DELEX d IFEQ 1; DELEX d; DELEX z
      nonsense; SET "open; SELECT 1; SET a other; GET a; SELECT 0; GET a; DBSIZE; PING`
        .split(/;\s|\n\s*/)
        .map(line => `${line}\n`)
    // A comment ends a pipeline.
    const alone = await piped(lines.map(line => `${line}#\n`))
    assert.deepEqual(await piped([lines.join('')]), alone)
    assert.match(alone[1], /WRONGTYPE.*other\nOK\n4\n/s)
  })
})
