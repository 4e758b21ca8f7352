import '../support/simulated-time.ts'
import assert from 'node:assert/strict'
import { createServer, connect as dial, type Socket } from 'node:net'
import { after, before, describe, it } from 'node:test'
import { connect } from '../../src/client/entry.ts'
import { eventually } from '../support/cluster-harness.ts'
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

  /** The number of connections that were accepted since the last `forget`. */
  get liveCount(): number {
    return this.ends.filter(end => !end.isForgotten).length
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
    // On a busy machine, an attempt can also time out on a working connection. Like a real node, this one counts it once.
    const counts = new Map<string, number>()
    node!.onExecute = async ({ session }) => {
      const write = `${Buffer.from(session!.id).toString('hex')} ${session!.sequence}`
      if (!counts.has(write)) counts.set(write, counts.size + 1)
      return count(counts.get(write)!)
    }
  })
  after(async () => {
    proxy.close()
    await nodes.close()
  })

  it('is dropped after one attempt without a response, and no call fails', async () => {
    const client = await connect({
      addresses: proxy.address,
      timeout: 30_000,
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
    const client = await connect({ addresses: proxy.address, timeout: 30_000 })
    const first = await client.incr('n')
    proxy.forget()
    const hasty = client.with({ timeout: 400 })
    await assert.rejects(hasty.incr('n'))
    for (let call = 2; call <= 5 && proxy.liveCount === 0; call++) await hasty.incr('n').catch(() => null)
    // No call is pending, so only those above can have caused the new connection.
    await eventually('the client has connected again', 30_000, () => proxy.liveCount > 0)
    assert.ok((await client.incr('n')) > first)
    await client.destroy()
  })
})
