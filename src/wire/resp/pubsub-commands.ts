/** SUBSCRIBE, PUBLISH, PUBSUB and their variants for Redis clients. Delivery is in node/pubsub/channels.ts. */

import { fromLatin1, toLatin1 } from '../../base/lib/bytes.ts'
import { fanOutLimits, visitEach } from '../../base/lib/fan-out.ts'
import type { Pausable } from '../../base/lib/pausable.ts'
import { turnBudgetOf } from '../../base/lib/turn-budget.ts'
import type { ChannelKind, ChannelQuery } from '../../cluster/node/pubsub/ports.ts'
import { isKeyspaceChannel } from '../../cluster/node/pubsub/subscribers.ts'
import { publishInOrder } from '../../cluster/node/routing/call-order.ts'
import type { Trace } from '../../cluster/node/slow-log/trace.ts'
import type { RedisValue } from '../../core/commands/redis/value.ts'
import type { RespClient } from './client.ts'
import {
  container,
  describe,
  type OwnCommand,
  type Run,
  unknownSubcommand,
  wrongArity,
} from './own-command.ts'
import type { RespReply } from './ports.ts'
import { array, bulk, integer, text } from './values.ts'
import { RespWriter } from './writer.ts'

/** The name of each kind in the confirmation of a subscription. */
const kinds: Readonly<Record<ChannelKind, string>> = {
  channel: 'subscribe',
  pattern: 'psubscribe',
  sharded: 'ssubscribe',
}
const unsubscribed = (kind: ChannelKind) => kinds[kind].replace('sub', 'unsub')

const budgetOf = ({ dispatcher }: RespClient) => turnBudgetOf(dispatcher.options.clock)

/** The confirmations have been pushed. */
const confirmed: RespReply = { kind: 'pushes', items: [] }

/**
 * Changes the subscription to each name. The confirmations of an increment are pushed at its end, so a message that arrives during
 * a pause never precedes the confirmation of its subscription, and never follows that of its end.
 */
function* confirmEach(
  client: RespClient,
  word: string,
  names: Iterable<Buffer | string>,
  change: (name: string) => number,
): Pausable<RespReply> {
  let writer = new RespWriter(client.version)
  let count = 0
  for (const each of names) {
    // A connection that has closed in the meantime would never unsubscribe.
    if (client.isEnding) break
    const name = typeof each === 'string' ? each : toLatin1(each)
    writer.push([text(word), latin1(name), integer(change(name))])
    if (++count % fanOutLimits.incrementItems > 0) continue
    client.pipeline.push(writer.finish())
    writer = new RespWriter(client.version)
    yield
  }
  client.pipeline.push(writer.finish())
  return confirmed
}

/** Ends the subscriptions to the chosen shard channels, and notifies the client. */
export function endSharded(client: RespClient, isChosen: (name: string) => boolean): Pausable<RespReply> {
  const { subscriptions } = client
  const names = [...subscriptions.names('sharded')].filter(isChosen)
  return confirmEach(client, unsubscribed('sharded'), names, name => subscriptions.remove('sharded', name))
}

const keyspaceStart = '_'.charCodeAt(0)

const subscribe =
  (kind: ChannelKind): Run =>
  (client, names) => {
    const { principal, pipeline, subscriptions } = client
    const add = () =>
      budgetOf(client).run(
        'subscribing to channels',
        confirmEach(client, kinds[kind], names, name => subscriptions.add(kind, name)),
      )
    if (
      kind !== 'sharded' &&
      names.some(name => name[0] === keyspaceStart && isKeyspaceChannel(toLatin1(name)))
    )
      return principal.service.keyNotifications.join(add)
    const announce = (reply: RespReply) => {
      // A script that the client runs next counts this subscriber. Of a pipeline, only the last command waits for that.
      const announced = pipeline.hasInput ? null : principal.service.channels.announced()
      return announced?.then(() => reply) ?? reply
    }
    const added = add()
    return added instanceof Promise ? added.then(announce) : announce(added)
  }

const unsubscribe =
  (kind: ChannelKind): Run =>
  (client, given) => {
    const { subscriptions } = client
    const word = unsubscribed(kind)
    if (given.length === 0 && subscriptions.names(kind).size === 0)
      return { kind: 'pushes', items: [[text(word), { kind: 'null' }, integer(subscriptions.count(kind))]] }
    const names = given.length > 0 ? given : subscriptions.names(kind)
    const work = confirmEach(client, word, names, name => subscriptions.remove(kind, name))
    return budgetOf(client).run('unsubscribing from channels', work)
  }

const publish =
  (isSharded: boolean) =>
  async ({ principal }: RespClient, [channel, message]: readonly Buffer[], trace?: Trace) =>
    integer(await principal.service.channels.publish(channel!, message!, isSharded, trace))

/** Inside EXEC, the transaction keeps the order. */
function publishCommand(info: OwnCommand['info'], isSharded: boolean): OwnCommand {
  const runQueued = publish(isSharded)
  const run: OwnCommand['run'] = (client, args) => {
    const { trace } = client
    return publishInOrder({ order: client.totalOrder ?? client.order, signal: client.signal }, () =>
      runQueued(client, args, trace),
    )
  }
  return { info, run, runQueued }
}

const pubsub: Run<RedisValue> = async (client, [first, ...args]) => {
  const { principal, mode } = client
  const each = <Item>(items: Iterable<Item>, visit: (item: Item) => void) =>
    budgetOf(client).run('counting subscribers', visitEach(items, visit))
  // As in Redis Cluster, the cluster port reports one node: cluster clients add up the replies of all nodes.
  const count = (query: ChannelQuery) =>
    principal.service.channels.count(query, mode === 'cluster' ? 'node' : 'cluster')
  const names: string[] = []
  const items: RedisValue[] = []
  await each(args, arg => names.push(toLatin1(arg)))
  const subcommand = toLatin1(first!).toLowerCase()
  const kind = subcommand.startsWith('shard') ? 'sharded' : 'channel'
  const checkArity = (max: number) => {
    if (args.length > max) wrongArity(`pubsub|${subcommand}`)
  }
  switch (subcommand) {
    case 'channels':
    case 'shardchannels':
      checkArity(1)
      await each((await count({ kind, pattern: names[0] ?? '*' })).keys(), name => items.push(latin1(name)))
      return array(items)
    case 'numsub':
    case 'shardnumsub': {
      const counts = await count({ kind, names })
      await each(names, name => items.push(latin1(name), integer(counts.get(name) ?? 0)))
      return array(items)
    }
    case 'numpat':
      checkArity(0)
      return integer((await count({ kind: 'pattern' })).size)
  }
  return unknownSubcommand('PUBSUB', first)
}

const latin1 = (name: string) => bulk(fromLatin1(name))

const flags = 'pubsub noscript loading stale'
const of = (line: string, summary: string) => describe(line, 'pubsub', summary)

export const pubsubCommands: readonly OwnCommand[] = [
  { info: of(`subscribe -2 0 0 0 ${flags}`, 'Subscribes to channels'), run: subscribe('channel') },
  {
    info: of(`psubscribe -2 0 0 0 ${flags}`, 'Subscribes to the channels that match patterns'),
    run: subscribe('pattern'),
  },
  { info: of(`ssubscribe -2 1 -1 1 ${flags}`, 'Subscribes to shard channels'), run: subscribe('sharded') },
  { info: of(`unsubscribe -1 0 0 0 ${flags}`, 'Unsubscribes from channels'), run: unsubscribe('channel') },
  { info: of(`punsubscribe -1 0 0 0 ${flags}`, 'Unsubscribes from patterns'), run: unsubscribe('pattern') },
  {
    info: of(`sunsubscribe -1 1 -1 1 ${flags}`, 'Unsubscribes from shard channels'),
    run: unsubscribe('sharded'),
  },
  publishCommand(
    of('publish 3 0 0 0 pubsub loading stale fast', 'Sends a message to the subscribers of a channel'),
    false,
  ),
  publishCommand(
    of('spublish 3 1 1 1 pubsub loading stale fast', 'Sends a message to a shard channel'),
    true,
  ),
  container(
    of('pubsub -2 0 0 0', 'Reports channels and their subscribers'),
    'CHANNELS NUMPAT NUMSUB SHARDCHANNELS SHARDNUMSUB',
    pubsub,
  ),
]
