/** Native clients that make no call while the nodes change, and must still work afterward. Each knows only one node at first. */

import { deepStrictEqual } from 'node:assert/strict'
import { type Client, connect } from '../../src/client/client.ts'
import { CompactedError } from '../../src/client/watch/watch.ts'
import { markedKey, serialOf } from './clients.ts'
import { eventually, Fault, patienceMs } from './fault.ts'
import type { World } from './world.ts'

const channel = 'news'

export async function withQuietClients(world: World, work: () => Promise<void>): Promise<void> {
  const { site } = world
  const dice = world.dice.fork()
  const clients: Client[] = []
  const open = async () => {
    const timeouts = { timeout: patienceMs, unreachableTimeout: patienceMs }
    clients.push(
      await connect({ addresses: dice.pick(site.addresses), ...timeouts, ...site.loginOf('operator') }),
    )
    return clients.at(-1)!
  }
  /** The serial number of the latest value that each client has received. */
  const received = new Map<string, number>()
  let isOver = false
  const listen = async <Item>(
    name: string,
    start: () => AsyncIterable<Item> & { ready(): Promise<void> },
    textOf: (item: Item) => string | null,
  ): Promise<void> => {
    const items = start()
    await items.ready()
    received.set(name, 0)
    const read = async () => {
      for await (const item of items) received.set(name, serialOf(textOf(item)))
    }
    read()
      // A new node does not have the changes from before its snapshot.
      .catch(error => (error instanceof CompactedError ? listen(name, start, textOf) : Promise.reject(error)))
      .catch(error => isOver || world.faults.push(new Fault('a quiet client fails', `${name}: ${error}`)))
  }

  // Retention could overtake the consumer.
  const [stream] = [...world.model.state.streams].find(([, each]) => each.settings.retentionMs === null) ?? []
  try {
    const [idle, watching, subscribing, consuming] = [await open(), await open(), await open(), await open()]
    await listen(
      'watch',
      () => watching.watch({ key: markedKey }),
      ({ value }) => value,
    )
    await listen(
      'subscription',
      () => subscribing.subscribe(channel),
      ({ message }) => message,
    )
    if (stream !== undefined) {
      const options = { partition: 0, from: 'latest', follow: true } as const
      await listen(
        'consumer',
        () => consuming.consume(stream, options),
        ({ value }) => value,
      )
    }
    await work()
    await world.withoutClients(async () => {
      let first: number | undefined
      await eventually('a quiet client receives nothing', async () => {
        if (world.faults.length > 0) throw world.faults[0]
        const mark = await world.clients.mark(dice, stream)
        first ??= serialOf(mark)
        await (await site.native()).publish(channel, mark)
        deepStrictEqual(
          [...received].filter(([, serial]) => serial < first!),
          [],
        )
      })
      await idle.get(markedKey).catch(error => {
        throw new Fault('a quiet client fails', `idle: ${error}`)
      })
    })
  } finally {
    isOver = true
    await Promise.all(clients.map(client => client.destroy()))
  }
}
