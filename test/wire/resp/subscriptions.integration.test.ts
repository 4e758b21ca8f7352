import assert from 'node:assert/strict'
import { once } from 'node:events'
import { it } from 'node:test'
import { credentials } from '@grpc/grpc-js'
import { Redis } from 'ioredis'
import { PubSubClient } from '../../../src/base/gen/roundhouse/v1/pubsub.ts'
import { fromLatin1 } from '../../../src/base/lib/bytes.ts'
import { endpoints } from '../conformance/endpoints.ts'
import { startNode } from '../conformance/node.ts'
import { until } from '../grpc/harness.ts'

const redisPort = endpoints.find(({ port }) => port === 'redis')!
const names = Array.from({ length: 3_000 }, (_, i) => `c${i}`)
const encoded = (...words: string[]) =>
  `*${words.length}\r\n${words.map(word => `$${word.length}\r\n${word}\r\n`).join('')}`

// The commands have more channels than one increment handles, and messages arrive meanwhile.
it('sends exactly the counted messages of a channel, between the confirmations of its subscription and of its end', async t => {
  const node = await startNode(t, redisPort)
  const socket = (await node.socket()).setEncoding('latin1')
  let received = ''
  socket.on('data', data => {
    received += data
  })
  let counted = 0
  const send = async (command: string, lastReply: string) => {
    const from = received.length
    socket.write(command)
    await until(lastReply, () => received.includes(lastReply, from))
  }
  let isPublishing = true
  const publishing = (async () => {
    for (; isPublishing; await new Promise(setImmediate))
      for (const name of ['c0', 'c2999'])
        counted += await node.service.channels.publish(fromLatin1(name), fromLatin1('m'), false)
  })()
  try {
    await send(encoded('SUBSCRIBE', ...names), '$7\r\nmessage\r\n$5\r\nc2999')
    await send(encoded('UNSUBSCRIBE') + encoded('RESET'), '+RESET')
  } finally {
    isPublishing = false
    await publishing
  }
  const subscribed = new Set<string>()
  let messages = 0
  for (const [, word, name, count] of received.matchAll(
    /\*3\r\n\$\d+\r\n(\w+)\r\n\$\d+\r\n(\w+)\r\n.(\d+)/g,
  )) {
    if (word === 'subscribe') assert.equal(subscribed.add(name!).size, Number(count))
    else assert.ok(subscribed.has(name!), `${word} ${name}`)
    if (word === 'unsubscribe') subscribed.delete(name!)
    if (word === 'message') messages++
  }
  assert.deepEqual([subscribed.size, messages], [0, counted])
  assert.ok(received.endsWith(':0\r\n+RESET\r\n'))
  await send(encoded('SUBSCRIBE', ...names) + encoded('RESET'), '+RESET')
  await until('no channel is left', () => node.service.channels.stats().pubsub_channels === 0)
})

it('closes the connections of subscribers while the node is cut off, except those that listen to a sentinel, and rejects new ones', async t => {
  const node = await startNode(t, redisPort)
  const subscribe = async (...words: string[]) => {
    const socket = await node.socket()
    socket.write(encoded(...words))
    await once(socket, 'data')
    return socket.resume()
  }
  const kept = await subscribe('SUBSCRIBE', '+switch-master')
  const closed = [await subscribe('SUBSCRIBE', 'news'), await subscribe('PSUBSCRIBE', 'n*')]
  await until(
    'they are closed',
    () => {
      node.service.channels.review(true)
      return closed.every(socket => socket.destroyed)
    },
    10_000,
  )
  assert.deepEqual([kept.destroyed, node.service.channels.stats().pubsub_channels], [false, 1])

  for (const words of [
    'SUBSCRIBE news',
    'PSUBSCRIBE n*',
    'SSUBSCRIBE news',
    'SUBSCRIBE __keyspace@0__:k',
    'PUBLISH news x',
  ]) {
    const socket = await node.socket()
    socket.write(encoded(...words.split(' ')))
    assert.match(String(await once(socket, 'data')), /^-CLUSTERDOWN this node is cut off/, words)
    if (words.includes('SUB')) closed.push(socket.resume())
  }
  const unnamed = await subscribe('INFO')
  unnamed.write(encoded('SUBSCRIBE', 'news'))
  assert.match(String(await once(unnamed, 'data')), /subscribe/)
  closed.push(unnamed)
  const late = await subscribe('SUBSCRIBE', '+switch-master', '+replica-reconf-done')
  const response = await fetch(`http://127.0.0.1:${node.port}/subscribe?channel=news`)
  assert.deepEqual([response.status, /cut off/.test(await response.text())], [503, true])
  const grpc = new PubSubClient(`127.0.0.1:${node.port}`, credentials.createInsecure())
  t.after(() => grpc.close())
  const call = grpc.subscribe({ channels: [Buffer.from('news')], patterns: [] })
  await assert.rejects(once(call, 'data'), /UNAVAILABLE.*cut off/)

  // ioredis gets errors too, and its subscriptions return with the node.
  const redis = new Redis({ host: '127.0.0.1', port: node.port, enableReadyCheck: false })
  t.after(() => redis.disconnect())
  const failed = new Promise(resolve => redis.on('error', resolve))
  await Promise.all([redis.subscribe('news'), redis.psubscribe('n*')])
  assert.match(String(await failed), /cut off/)
  await until('the rejected subscribers are closed', () => closed.every(socket => socket.destroyed))
  assert.equal(late.destroyed, false)
  node.service.channels.review(false)
  const publish = () => node.service.channels.publish(fromLatin1('news'), fromLatin1('x'), false)
  await until('ioredis has subscribed again', async () => (await publish()) === 2)
})
