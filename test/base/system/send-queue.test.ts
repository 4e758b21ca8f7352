import assert from 'node:assert/strict'
import { once } from 'node:events'
import { type AddressInfo, connect, createServer, type Socket } from 'node:net'
import { it } from 'node:test'
import { libc } from '../../../src/base/system/libc.ts'
import { sendQueueOf } from '../../../src/base/system/send-queue.ts'
import { until } from '../../wire/grpc/harness.ts'

it('counts as taken only what has reached the other end', { skip: libc() === null }, async t => {
  const server = createServer().listen(0, '127.0.0.1')
  await once(server, 'listening')
  const client = connect((server.address() as AddressInfo).port, '127.0.0.1').pause()
  const [socket] = (await once(server, 'connection')) as [Socket]
  t.after(() => {
    client.destroy()
    socket.destroy()
    server.close()
  })
  const bytes = 32 * 1024 * 1024
  socket.write(Buffer.alloc(bytes))
  const { takenBytes, queuedBytes } = sendQueueOf(socket)
  assert.ok(queuedBytes > 0 && takenBytes >= 0 && takenBytes + queuedBytes < bytes)
  client.resume()
  await until('all is taken', () => sendQueueOf(socket).takenBytes === bytes)
  assert.equal(sendQueueOf(socket).queuedBytes, 0)
  socket.destroy()
  assert.deepEqual(sendQueueOf(socket), { takenBytes: 0, queuedBytes: 0 })
})
