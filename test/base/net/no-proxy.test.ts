import assert from 'node:assert/strict'
import { once } from 'node:events'
import { createServer } from 'node:http'
import { createServer as createHttp2Server } from 'node:http2'
import type { AddressInfo } from 'node:net'
import { it } from 'node:test'
import { isExempt } from '../../../src/base/net/no-proxy.ts'
import { NodeConnection } from '../../../src/client/core/node-connection.ts'
import { securityOf } from '../../../src/client/core/tls.ts'

it('NO_PROXY matches domains, addresses, ports and ranges', () => {
  for (const list of ['*', 'example.com', '.example.com', '*.EXAMPLE.com', 'a, s3.example.com:443'])
    assert.ok(isExempt(list, 's3.example.com', 443), list)
  for (const list of ['', ',', '.', 'ample.com', 'example.com:44', '10.0.0.0/8', '10.0.0.0/99'])
    assert.ok(!isExempt(list, 's3.example.com', 443), list)
  for (const [list, host, expected] of [
    ['10.0.0.0/8', '10.1.2.3', true],
    ['10.0.0.0/8', '11.1.2.3', false],
    ['2.3', '10.1.2.3', false],
    ['::1', '::1', true],
    ['[::1]:443', '::1', true],
  ] as const)
    assert.equal(isExempt(list, host, 443), expected, list)
})

it('a client reaches a node through the proxy, unless the node is exempt', async t => {
  const proxy = createServer().on('connect', (_, socket) => socket.destroy())
  const servers = [proxy, createHttp2Server()]
  await Promise.all(servers.map(server => once(server.listen(0, '127.0.0.1'), 'listening')))
  const [via, node] = servers.map(server => `127.0.0.1:${(server.address() as AddressInfo).port}`)
  const { env } = process
  t.after(() => {
    process.env = env
    for (const server of servers) server.close()
  })
  for (const name of ['NO_PROXY', 'no_proxy', 'no_grpc_proxy'])
    for (const list of ['127.0.0.1', '*', 'localhost, 127.0.0.1', node, '127.0.0.0/8', 'other']) {
      process.env = { https_proxy: `http://${via}`, [name]: list }
      const connection = new NodeConnection(node!, securityOf(false), 'test')
      const isDirect = await connection.ready(30_000).finally(() => connection.close())
      assert.equal(isDirect, list !== 'other', `${name}=${list}`)
    }
})
