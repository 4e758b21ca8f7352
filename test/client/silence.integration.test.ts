import assert from 'node:assert/strict'
import { createServer, connect as dial, type Socket } from 'node:net'
import { after, before, describe, it } from 'node:test'
import { connect } from '../../src/client/entry.ts'
import { count, FakeNodes } from './fake-nodes.ts'

/** A proxy that can black-hole its connections: each stays open but drops every byte from then on. */
class BlackHoleProxy {
  address = ''
  private readonly ends: { isForgotten: boolean }[] = []
  private readonly sockets = new Set<Socket>()
  private readonly server = createServer(near => {
    const end = { isForgotten: false }
    this.ends.push(end)
    const far = dial(this.port, '127.0.0.1')
    for (const [from, to] of [
      [near, far],
      [far, near],
    ] as const) {
      this.sockets.add(from)
      from.on('data', bytes => end.isForgotten || to.write(bytes))
      from.on('error', () => {}).on('close', () => end.isForgotten || to.destroy())
    }
  })
  private readonly port: number

  constructor(port: number) {
    this.port = port
  }

  async listen(): Promise<void> {
    await new Promise<void>(resolve => this.server.listen(0, '127.0.0.1', resolve))
    this.address = `127.0.0.1:${(this.server.address() as { port: number }).port}`
  }

  forget(): void {
    for (const end of this.ends) end.isForgotten = true
  }

  close(): void {
    for (const socket of this.sockets) socket.destroy()
    this.server.close()
  }
}

describe('a black-holed connection', () => {
  let nodes: FakeNodes
  let proxy: BlackHoleProxy
  before(async () => {
    nodes = await FakeNodes.start(1)
    const [node] = nodes.nodes
    proxy = new BlackHoleProxy(Number(node!.address.split(':')[1]))
    await proxy.listen()
    // This makes the shard map point to the proxy too.
    node!.address = proxy.address
    let calls = 0
    node!.onExecute = async () => count(++calls)
  })
  after(async () => {
    proxy.close()
    await nodes.close()
  })

  it('is dropped after one attempt without a response, and no call fails', async () => {
    const client = await connect({
      addresses: proxy.address,
      timeout: 10_000,
      retry: { attemptTimeout: 300 },
    })
    assert.equal(await client.incr('n'), 1)
    proxy.forget()
    assert.deepEqual(await Promise.all([client.incr('n'), client.incr('n')]), [2, 3])
    proxy.forget()
    assert.equal(await client.incr('n'), 4)
    await client.destroy()
  })

  it('is dropped even by calls whose timeout is shorter than an attempt', async () => {
    const client = await connect({ addresses: proxy.address, timeout: 400 })
    const responded = await client.incr('n')
    proxy.forget()
    let failed = 0
    while ((await client.incr('n').catch(() => null)) === null)
      assert.ok(++failed <= 4, 'it goes on for ever')
    assert.ok(failed > 0 && responded > 0)
    await client.destroy()
  })
})
