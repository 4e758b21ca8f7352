/** Connections, groups, topics and subscribers that come and go. Some vanish without closing, and some stop reading. */
import assert from 'node:assert/strict'
import { once } from 'node:events'
import { createConnection, type Socket } from 'node:net'
import { CallError, connect } from '../../src/client/entry.ts'
import { errorName, RawMember } from '../wire/kafka/groups/raw-member.ts'
import { RawKafkaClient } from '../wire/kafka/raw-client.ts'
import { retainedTopic } from './topics.ts'
import { callMsMax, type Task, type Traffic, type Workload } from './traffic.ts'

const channel = 'news'
const message = 'x'.repeat(32 * 1_024)
/** The longer one lets a subscriber exceed its limit of unread messages, so that the node drops it. */
const stallsMs = [5_000, 60_000]

const httpGet = (path: string) =>
  `GET ${path} HTTP/1.1\r\nHost: 127.0.0.1\r\nAccept: text/event-stream\r\n\r\n`

/** Requests, and the start of their responses. Each one leaves something to clean up in the node. */
const visits: readonly ((n: number) => readonly [request: string, response: string])[] = [
  n => [`SUBSCRIBE ${channel} own:${n}\r\n`, '*3'],
  n => [`PSUBSCRIBE pattern:${n}:*\r\n`, '*3'],
  n => [`PING\r\nBLPOP never:${n} 0\r\n`, '+PONG'],
  n => [`WATCH watched:${n}\r\nMULTI\r\nSET never:${n} 1\r\n`, '+OK'],
  n => [`CLIENT SETNAME visitor-${n}\r\n*2\r\n$3\r\nGET\r\n$100\r\nunfinished`, '+OK'],
  n => [httpGet(`/watch?prefix=watched:${n}`), 'HTTP/1.1 200'],
]

/** Requests whose responses never end. */
const feeds: readonly (readonly [request: string, response: string])[] = [
  [`SUBSCRIBE ${channel}\r\n`, '*3'],
  [httpGet('/watch?prefix=register:'), 'HTTP/1.1 200'],
  [httpGet(`/streams/${retainedTopic}/records?from=earliest`), 'HTTP/1.1 200'],
]

export function visitors(traffic: Traffic): Workload {
  const { client, address, port } = traffic

  /** Returns a socket that has read the start of the response, and reads no more. */
  const open = ([request, response]: readonly [string, string]): Promise<Socket> =>
    traffic.retried('visitor', async () => {
      const socket = createConnection(port, '127.0.0.1').on('error', () => {})
      socket.write(request)
      await once(socket, 'readable')
      const received = String(socket.read())
      if (received.startsWith(response)) return socket
      socket.destroy()
      throw new Error(`${request.split('\r')[0]} got ${received.split('\r')[0]}`)
    })

  const visit = async (n: number) => {
    const socket = await open(visits[n % visits.length]!(n))
    if (Math.floor(n / visits.length) % 2 === 0) socket.resetAndDestroy()
    else socket.destroy()
  }

  const stall = (feed: (typeof feeds)[number]): Task => ({
    name: 'reader that stops',
    perSecond: 0.03,
    async step(n) {
      const socket = await open(feed)
      await traffic.hold(stallsMs[n % stallsMs.length]!)
      socket.destroy()
    },
  })

  /** A client with a session, a subscription and a watch of its own. */
  const nativeClient = async (n: number) => {
    const own = await connect({ addresses: [address], timeout: callMsMax })
    try {
      await Promise.all([own.subscribe(channel).ready(), own.watch({ prefix: `watched:${n}` }).ready()])
      assert.equal(await own.incr('visits'), n + 1)
    } finally {
      await own.destroy()
    }
  }

  const topicWithGroup = async (n: number) => {
    const name = `brief-${n}`
    const values = ['a', 'b', 'c'].map(letter => `${letter}${n}`)
    await client.streams.create(name, { partitions: 3, ifMissing: true })
    await Promise.all(values.map((value, partition) => client.produce(name, value, { partition })))
    const read = new Set<string>()
    for await (const { value } of client.consume(name, { group: name })) read.add(value)
    assert.deepEqual([...read].sort(), values)
    await client.run('GROUP.DELETE', name, 'FORCE')
    await traffic.retried('deletion of a topic', () => client.streams.delete(name).catch(unlessMissing))
  }

  /** The member vanishes without leaving, so the node must expire it and then its group. */
  const abandonedGroup = (n: number) =>
    traffic.retried('Kafka member', async () => {
      const connection = await RawKafkaClient.connect(address)
      try {
        const member = new RawMember(connection, `abandoned-${n}`, [retainedTopic])
        const outcome = errorName(await member.join({ sessionTimeoutMs: 6_000, rebalanceTimeoutMs: 6_000 }))
        if (outcome !== 'NONE') throw new Error(`JoinGroup got ${outcome}`)
      } finally {
        connection.close()
      }
    })

  const publish = () => traffic.retried('PUBLISH', () => client.publish(channel, message))

  return {
    tasks: [
      { name: 'short connection', perSecond: 10, step: visit },
      { name: 'short native client', perSecond: 0.5, step: nativeClient },
      { name: 'short topic and group', perSecond: 0.2, step: topicWithGroup },
      { name: 'abandoned Kafka group', perSecond: 0.5, step: abandonedGroup },
      { name: 'published message', perSecond: 10, step: publish },
      ...feeds.map(stall),
    ],
    async check(from) {
      const left = (await from.streams.list()).filter(({ name }) => name.startsWith('brief-'))
      assert.deepEqual([left, await from.run('KEYS', 'never:*')], [[], []])
    },
  }
}

/** An earlier attempt with an unknown outcome may have deleted the stream. */
function unlessMissing(error: unknown): void {
  if (!(error instanceof CallError && error.code === 'NO_SUCH_STREAM')) throw error
}
