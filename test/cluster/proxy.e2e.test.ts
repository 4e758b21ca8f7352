import assert from 'node:assert/strict'
import { spawn, spawnSync } from 'node:child_process'
import { mkdirSync, readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { describe, it } from 'node:test'
import { Cluster, eventually } from '../lib/cluster-harness.ts'
import { freePort } from '../lib/cluster-node.ts'
import { scale } from '../lib/scale.ts'

const skip = spawnSync('nginx', ['-v']).status === 0 ? false : 'nginx is not installed'
const callsPerStep = scale(100, 500)
const callers = scale(8, 16)

/**
 * Without `keepalive_requests`, nginx closes a connection after 1,000 calls and rejects those in flight. Without
 * `max_fails=0`, it avoids a restarted node for 10 s, so a quick rolling restart leaves it with no node at all.
 */
function configuration(port: number, nodes: readonly string[]): string {
  const servers = nodes.map(address => `server ${address} max_fails=0;`).join(' ')
  return `
    worker_processes 1;
    pid nginx.pid;
    error_log errors.log;
    events { worker_connections 512; }
    http {
      access_log off;
      client_body_temp_path body; proxy_temp_path proxy; fastcgi_temp_path fastcgi;
      uwsgi_temp_path uwsgi; scgi_temp_path scgi;
      upstream roundhouse { ${servers} keepalive 256; keepalive_requests 1000000000; }
      server {
        listen 127.0.0.1:${port} http2;
        keepalive_requests 1000000000;
        location / { grpc_pass grpc://roundhouse; }
      }
    }`
}

describe('three nodes behind nginx', { skip }, () => {
  it('lose no call in a rolling restart', async t => {
    await Cluster.with({ shardCount: scale(4, 16) }, async cluster => {
      const directory = join(cluster.directory, 'nginx')
      mkdirSync(directory)
      const port = await freePort()
      const nodes = cluster.nodes.map(({ address }) => address)
      writeFileSync(join(directory, 'nginx.conf'), configuration(port, nodes))
      const options = ['-p', directory, '-c', 'nginx.conf', '-e', 'errors.log', '-g', 'daemon off;']
      const nginx = spawn('nginx', options, { stdio: 'inherit' })
      const ended = new Promise(resolve => nginx.once('exit', resolve))
      try {
        const proxy = `127.0.0.1:${port}`
        await eventually('nginx passes calls on', 10_000, () =>
          cluster.client.run(proxy, { command: 'PING' }),
        )
        const failures: string[] = []
        let responded = 0
        let isOver = false
        const call = async (caller: number) => {
          for (let i = 0; !isOver; i++) {
            const key = `k${caller}.${i % 50}`
            const command = i % 2 === 0 ? { command: 'SET', key, args: [`${i}`] } : { command: 'GET', key }
            await cluster.client.run(proxy, command).then(
              () => responded++,
              (error: Error) => failures.push(`${command.command}: ${error.message}`),
            )
          }
        }
        const calls = Array.from({ length: callers }, (_, i) => call(i))
        const more = async (count: number) => {
          const min = responded + count
          await eventually('calls are answered', 20_000, () => responded >= min)
        }
        // The kernel resets connections that wait in the accept queue when a port closes, and no server can prevent
        // that. A burst leaves nginx with enough idle connections that it opens none at that moment.
        const fillConnectionPool = () =>
          Promise.all(
            Array.from({ length: 2 * callers * nodes.length }, (_, i) =>
              cluster.client.run(proxy, { command: 'SET', key: `burst${i}`, args: [''] }),
            ),
          )
        for (const node of cluster.nodes) {
          await more(callsPerStep)
          await fillConnectionPool()
          assert.deepEqual(await node.stop(), { code: 0, signal: null })
          await more(callsPerStep)
          node.start()
          await cluster.settled()
        }
        await more(callsPerStep)
        isOver = true
        await Promise.all(calls)
        t.diagnostic(`${responded} calls answered`)
        const log = readFileSync(join(directory, 'errors.log'), 'utf8').slice(-4_000)
        assert.deepEqual(failures.slice(0, 10), [], `${failures.length} of ${responded} calls failed\n${log}`)
      } finally {
        nginx.kill('SIGTERM')
        await ended
      }
    })
  })
})
