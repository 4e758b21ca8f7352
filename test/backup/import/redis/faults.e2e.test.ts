/** Imports while a real Redis is in trouble. A run may fail, but one that exits with status 0 has left an equal copy. */
import assert from 'node:assert/strict'
import { spawnSync } from 'node:child_process'
import { once } from 'node:events'
import { copyFileSync } from 'node:fs'
import { type AddressInfo, connect, createServer, type Socket } from 'node:net'
import { join } from 'node:path'
import { after, before, describe, it, type TestContext } from 'node:test'
import { slotOf } from '../../../../src/base/api/slot.ts'
import { Prng } from '../../../../src/base/lib/prng.ts'
import { type Cluster, startCluster } from '../../../../src/testing.ts'
import { RealRedis, RedisConnection } from '../../../core/commands/redis/real-redis.ts'
import { eventually } from '../../../support/cluster-harness.ts'
import { freePort, removeDirectory, temporaryDirectory } from '../../../support/cluster-node.ts'
import { portOfAddress } from '../../../support/redis-failover.ts'
import { scale } from '../../../support/scale.ts'
import { deadlineMs, start } from '../cluster/pair.ts'
import { contentsOf } from './contents.ts'

const skip = spawnSync('redis-server', ['--version']).status !== 0 && 'redis-server is not installed'
const tags = 6
const flags = ['--repl-diskless-sync-delay', '0', '--repl-ping-replica-period', '1']

interface Server {
  readonly redis: RealRedis
  readonly connection: RedisConnection
  call(line: string): Promise<string>
  until(line: string, pattern: RegExp): Promise<unknown>
}

async function serverOf(t: TestContext, redis: RealRedis): Promise<Server> {
  const connection = await RedisConnection.open(redis.port)
  t.after(() => redis.stop('SIGKILL'))
  const call = async (line: string) => String(await connection.call(line.split(' ')))
  const until = (line: string, pattern: RegExp) =>
    eventually(line, deadlineMs, async () => pattern.test(await call(line)))
  return { redis, connection, call, until }
}

/** Sends each command to all servers, of which at most one accepts it. */
async function write(servers: readonly Server[], random: Prng, count: number): Promise<void> {
  const lines = Array.from({ length: count }, () => {
    const [tag, n] = [`{${random.below(tags)}}`, random.below(200)]
    const set = `SET ${tag}${n} ${random.below(1e6)}`
    const all = [
      set,
      set,
      set,
      `DEL ${tag}${n}`,
      `LPUSH ${tag}list ${n}`,
      `ZADD ${tag}zset ${n} ${n % 9}`,
      `XADD ${tag}stream * n ${n}`,
    ]
    return all[random.below(all.length)]!
  })
  await Promise.all(servers.flatMap(server => lines.map(line => server.call(line))))
}

/** Makes a server reject some of the import's commands for a while. */
async function reject(server: Server, random: Prng, meanwhile: () => Promise<void>): Promise<void> {
  const command = ['type', 'info', 'ping', 'pexpiretime'][random.below(4)]
  await server.call(`ACL SETUSER default -${command}`)
  await meanwhile()
  await server.call(`ACL SETUSER default +${command}`)
}

describe('an import from a Redis in trouble', { skip }, () => {
  let cluster: Cluster
  let target: RedisConnection
  before(async () => {
    cluster = await startCluster({ nodes: 1, shardCount: 4 })
    target = await RedisConnection.open(portOfAddress(cluster.addresses[0]!))
  })
  after(async () => {
    target.close()
    await cluster.stop()
  })

  /** Applies each fault once, in a random order. `servers` returns the masters. */
  async function check(
    t: TestContext,
    random: Prng,
    port: number,
    servers: () => readonly Server[],
    faults: Record<string, (writes: () => Promise<void>, hasEnded: () => boolean) => Promise<unknown>>,
  ) {
    await target.call(['FLUSHALL'])
    const run = (...more: string[]) =>
      start(
        t,
        { ROUNDHOUSE_NODE: cluster.addresses[0]! },
        'import',
        `redis://127.0.0.1:${port}`,
        '--follow',
        ...more,
      )
    await write(servers(), random, 2_000)
    let running = run()
    await running.prints(/^following/m)
    let hasEnded = false
    void running.ended.then(() => (hasEnded = true))
    let marks = 0
    const names = Object.keys(faults)
    while (names.length > 0) {
      const name = names.splice(random.below(names.length), 1)[0]!
      await write(servers(), random, 200)
      await faults[name]!(
        () => write(servers(), random, 200),
        () => hasEnded,
      )
      // The import gets to see each state, unless it has stopped.
      const mark = `${++marks}`
      await eventually(`a write after "${name}"`, deadlineMs, async () => {
        await Promise.all(servers().map(server => server.call(`SET mark ${mark}`)))
        return hasEnded || (await target.call(['GET', 'mark'])) === mark
      })
    }
    await write(servers(), random, 200)
    const { exit, err } = await running.stop()
    if (exit !== 0) {
      // Only lost keys may end an import, and it must then keep its own.
      assert.match(err, /--vanished/)
      assert.ok(Number(await target.call(['DBSIZE'])) > 300, err)
      running = run('--vanished', 'delete')
      const resumed = await running.stop()
      assert.equal(resumed.exit, 0, resumed.err)
    }
    assert.deepEqual(
      await contentsOf(target),
      await contentsOf(...servers().map(({ connection }) => connection)),
    )
    return exit
  }

  it('copies a replica without a link once, but does not report success', async t => {
    const replica = await serverOf(t, (await RealRedis.start(...flags))!)
    await replica.call('SET stale:k 1')
    await replica.call(`REPLICAOF 127.0.0.1 ${await freePort()}`)
    const url = `redis://127.0.0.1:${replica.redis.port}`
    const args = ['import', url, '--prefix', 'stale:', '--node', cluster.addresses[0]!]
    const { exit, err } = await start(t, {}, ...args).ended
    assert.match(
      `${exit} ${err}`,
      /^1 .*any writes that the source has not received, because it is a replica/s,
    )
    assert.equal(String(await target.call(['GETDEL', 'stale:k'])), '1')
  })

  for (let seed = 1; seed <= scale(2, 20); seed++) {
    it(`ends equal or fails while a server restarts, fails over and rejects commands (seed ${seed})`, async t => {
      const random = new Prng(seed)
      const fresh = async (...more: string[]) => serverOf(t, (await RealRedis.start(...flags, ...more))!)
      let master = await fresh()
      let behindAddress = master
      // One address leads to whichever server is current, as a tunnel or a DNS name does.
      const sockets = new Set<Socket>()
      const proxy = createServer(client => {
        const pair = [client, connect(behindAddress.redis.port, '127.0.0.1')]
        for (const [i, socket] of pair.entries()) {
          sockets.add(socket)
          socket
            .setNoDelay()
            .on('error', () => {})
            .on('close', () => pair[1 - i]!.destroy())
            .pipe(pair[1 - i]!)
        }
      }).listen(0, '127.0.0.1')
      await once(proxy, 'listening')
      t.after(() => {
        proxy.close()
        for (const socket of sockets) socket.destroy()
      })
      const replace = async (next: Server) => {
        const old = master
        master = behindAddress = next
        await old.redis.stop('SIGKILL')
      }
      const replica = async () => {
        const next = await fresh('--replicaof', '127.0.0.1', `${master.redis.port}`)
        await next.until('INFO replication', /master_link_status:up/)
        return next
      }
      const losesAll = seed % 2 === 0
      const exit = await check(t, random, (proxy.address() as AddressInfo).port, () => [master], {
        'restart from a snapshot': async () => {
          const directory = temporaryDirectory()
          t.after(() => removeDirectory(directory))
          await master.call('SAVE')
          const from = (await master.call('CONFIG GET dir')).slice('dir,'.length)
          if (!losesAll) copyFileSync(join(from, 'dump.rdb'), join(directory, 'dump.rdb'))
          await write([master], random, 20)
          await replace(await fresh('--dir', directory))
        },
        'failover that loses writes': async () => {
          const next = await replica()
          await next.call('REPLICAOF NO ONE')
          await write([master], random, 20)
          await replace(next)
        },
        'failover through an empty replica': async (writes, hasEnded) => {
          const next = await replica()
          await next.call('REPLICAOF NO ONE')
          const empty = await fresh('--replicaof', '127.0.0.1', `${await freePort()}`)
          const old = master
          master = next
          behindAddress = empty
          await old.redis.stop('SIGKILL')
          await writes()
          // An import that has stopped never connects.
          await eventually(
            'the import connects',
            deadlineMs,
            async () => hasEnded() || /cmdstat_client\|tracking/.test(await empty.call('INFO commandstats')),
          )
          behindAddress = next
          await empty.redis.stop('SIGKILL')
        },
        'rejected commands': writes => reject(master, random, writes),
        'closed connections': () => master.call('CLIENT KILL TYPE normal'),
      })
      // A snapshot lacks copied keys only if the last writes have created some.
      if (losesAll) assert.equal(exit, 1)
    })
  }

  for (let seed = 1; seed <= scale(1, 10); seed++)
    it(`ends equal while a cluster gains a master, reshards and rejects commands (seed ${seed})`, async t => {
      const random = new Prng(seed)
      const bus = await freePort()
      const nodes = [
        ...(await RealRedis.cluster()),
        (await RealRedis.start('--cluster-enabled', 'yes', '--cluster-port', `${bus}`))!,
      ]
      const servers = await Promise.all(nodes.map(node => serverOf(t, node)))
      const ids = await Promise.all(servers.map(server => server.call('CLUSTER MYID')))
      for (const server of servers.slice(0, 3))
        await server.call(`CLUSTER MEET 127.0.0.1 ${nodes[3]!.port} ${bus}`)
      for (const server of servers) {
        for (const id of ids)
          await server.until('CLUSTER NODES', new RegExp(`^${id} \\S+ (myself,)?master `, 'm'))
        await server.until('CLUSTER INFO', /cluster_state:ok/)
      }
      // A master that loses its last slot becomes a replica, so each move takes another slot.
      const move = (tag: number, to: number) => async (writes: () => Promise<void>) => {
        const slot = slotOf(Buffer.from(`{${tag}}`))
        const from = Math.floor((slot * 3) / 16_384)
        const into = to === from ? (to + 1) % 3 : to
        await servers[into]!.call(`CLUSTER SETSLOT ${slot} IMPORTING ${ids[from]}`)
        await servers[from]!.call(`CLUSTER SETSLOT ${slot} MIGRATING ${ids[into]}`)
        for (const count of [20, 1_000]) {
          const keys = (await servers[from]!.call(`CLUSTER GETKEYSINSLOT ${slot} ${count}`)).replaceAll(
            ',',
            ' ',
          )
          assert.equal(
            await servers[from]!.call(`MIGRATE 127.0.0.1 ${nodes[into]!.port}  0 60000 KEYS ${keys}`),
            'OK',
          )
          await writes()
        }
        for (const node of new Set([into, from, 0, 1, 2, 3]))
          assert.equal(await servers[node]!.call(`CLUSTER SETSLOT ${slot} NODE ${ids[into]}`), 'OK')
      }
      const exit = await check(t, random, nodes[0]!.port, () => servers, {
        'first slot of a new master': move(0, 3),
        'slot to a known master': move(1, random.below(3)),
        'another slot': move(2, random.below(4)),
        'rejected commands': writes => reject(servers[random.below(3)]!, random, writes),
      })
      assert.equal(exit, 0)
    })
})
