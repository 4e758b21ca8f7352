/** SUBSCRIBE, PUBLISH, PUBSUB and their variants for Redis clients. Delivery is in node/pubsub/channels.ts. */

import { fromLatin1, toLatin1 } from '../../base/lib/bytes.ts'
import { isKeyspaceChannel } from '../../cluster/node/pubsub/channels.ts'
import type { ChannelKind, ChannelQuery } from '../../cluster/node/pubsub/ports.ts'
import { publishInOrder } from '../../cluster/node/routing/call-order.ts'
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

/** The name of each kind in the confirmation of a subscription. */
const kinds: Readonly<Record<ChannelKind, string>> = {
  channel: 'subscribe',
  pattern: 'psubscribe',
  sharded: 'ssubscribe',
}
const unsubscribed = (kind: ChannelKind) => kinds[kind].replace('sub', 'unsub')

const subscribe =
  (kind: ChannelKind): Run =>
  (client, names) => {
    const add = (): RespReply => ({
      kind: 'pushes',
      items: names.map(name => {
        const count = client.subscriptions.add(kind, toLatin1(name))
        return [text(kinds[kind]), bulk(name), integer(count)]
      }),
    })
    const { principal, signal, pipeline } = client
    if (kind === 'sharded' || !names.some(name => isKeyspaceChannel(toLatin1(name)))) {
      const reply = add()
      // A script that the client runs next counts this subscriber. Of a pipeline, only the last command waits for that.
      const announced = pipeline.hasInput ? null : principal.service.channels.announced()
      return announced?.then(() => reply) ?? reply
    }
    // A connection that closed in the meantime would never unsubscribe.
    const join = () => (signal.aborted ? { kind: 'pushes' as const, items: [] } : add())
    return principal.service.keyNotifications.join(join)
  }

const unsubscribe =
  (kind: ChannelKind): Run =>
  ({ subscriptions }, names) => {
    const all = names.length > 0 ? names.map(toLatin1) : subscriptions.names(kind)
    if (all.length === 0) {
      const nothing = [
        text(unsubscribed(kind)),
        { kind: 'null' } as const,
        integer(subscriptions.count(kind)),
      ]
      return { kind: 'pushes', items: [nothing] }
    }
    return {
      kind: 'pushes',
      items: all.map(name => {
        const count = subscriptions.remove(kind, name)
        return [text(unsubscribed(kind)), bulk(fromLatin1(name)), integer(count)]
      }),
    }
  }

const publish =
  (isSharded: boolean) =>
  async ({ principal }: RespClient, [channel, message]: readonly Buffer[]) =>
    integer(await principal.service.channels.publish(channel!, message!, isSharded))

/** Inside EXEC, the transaction keeps the order. */
function publishCommand(info: OwnCommand['info'], isSharded: boolean): OwnCommand {
  const runQueued = publish(isSharded)
  return { info, run: (client, args) => publishInOrder(client, () => runQueued(client, args)), runQueued }
}

const pubsub: Run<RedisValue> = async ({ principal, mode }, [first, ...args]) => {
  // As in Redis Cluster, the cluster port reports one node: cluster clients add up the replies of all nodes.
  const count = (query: ChannelQuery) =>
    principal.service.channels.count(query, mode === 'cluster' ? 'node' : 'cluster')
  const names = args.map(toLatin1)
  const subcommand = toLatin1(first!).toLowerCase()
  const kind = subcommand.startsWith('shard') ? 'sharded' : 'channel'
  const checkArity = (max: number) => {
    if (args.length > max) wrongArity(`pubsub|${subcommand}`)
  }
  switch (subcommand) {
    case 'channels':
    case 'shardchannels':
      checkArity(1)
      return array([...(await count({ kind, pattern: names[0] ?? '*' })).keys()].map(latin1))
    case 'numsub':
    case 'shardnumsub': {
      const counts = await count({ kind, names })
      return array(names.flatMap(name => [latin1(name), integer(counts.get(name) ?? 0)]))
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
