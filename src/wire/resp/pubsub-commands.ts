/** SUBSCRIBE, PUBLISH and their like: messages to those that are subscribed now (node/channels.ts). */
import { Glob } from '../../commands/shared/glob.ts'
import { fromLatin1, toLatin1 } from '../../lib/bytes.ts'
import type { ChannelKind } from '../../node/ports.ts'
import { isOfKeys } from '../../node/pubsub/channels.ts'
import { type Answer, describe, type OwnCommand, plain, type Run, unknownSubcommand } from './own-command.ts'
import { array, bulk, integer, text } from './values.ts'

/** In answers: what it is called when it begins and ends. */
const kinds: Readonly<Record<ChannelKind, string>> = {
  channel: 'subscribe',
  pattern: 'psubscribe',
  sharded: 'ssubscribe',
}
const unsubscribed = (kind: ChannelKind) => kinds[kind].replace('sub', 'unsub')

const subscribe =
  (kind: ChannelKind): Run =>
  (conversation, names) => {
    const add = (): Answer => ({
      kind: 'pushes',
      items: names.map(name => {
        const count = conversation.subscriptions.add(kind, toLatin1(name))
        return [text(kinds[kind]), bulk(name), integer(count)]
      }),
    })
    if (kind === 'sharded' || !names.some(name => isOfKeys(toLatin1(name)))) return add()
    const { access, signal } = conversation
    // One that is gone meanwhile would never leave.
    const join = () => (signal.aborted ? { kind: 'pushes' as const, items: [] } : add())
    return conversation.hold(access.service.keyNotifications.join(join))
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
  (isSharded: boolean): Run<ReturnType<typeof integer>> =>
  async ({ access }, [channel, message]) =>
    integer(await access.service.channels.publish(channel!, message!, isSharded))

const pubsub: Run<ReturnType<typeof array> | ReturnType<typeof integer>> = (
  { access },
  [first, ...names],
) => {
  const { channels } = access.service
  const matching = (kind: ChannelKind) => {
    const glob = new Glob(names[0] === undefined ? '*' : toLatin1(names[0]))
    return array([...channels.list(kind).keys()].filter(name => glob.matches(name)).map(latin1))
  }
  const counted = (kind: ChannelKind) => {
    const counts = channels.list(kind)
    return array(names.flatMap(name => [bulk(name), integer(counts.get(toLatin1(name)) ?? 0)]))
  }
  switch (toLatin1(first!).toUpperCase()) {
    case 'CHANNELS':
      return matching('channel')
    case 'SHARDCHANNELS':
      return matching('sharded')
    case 'NUMSUB':
      return counted('channel')
    case 'SHARDNUMSUB':
      return counted('sharded')
    case 'NUMPAT':
      return integer(channels.list('pattern').size)
  }
  return unknownSubcommand('PUBSUB', first)
}

const latin1 = (name: string) => bulk(fromLatin1(name))

const flags = 'pubsub noscript loading stale'
const of = (line: string, summary: string) => describe(line, 'pubsub', summary)

export const pubsubCommands: readonly OwnCommand[] = [
  { info: of(`subscribe -2 0 0 0 ${flags}`, 'Listens to channels'), run: subscribe('channel') },
  {
    info: of(`psubscribe -2 0 0 0 ${flags}`, 'Listens to all channels of a pattern'),
    run: subscribe('pattern'),
  },
  { info: of(`ssubscribe -2 1 -1 1 ${flags}`, 'Listens to shard channels'), run: subscribe('sharded') },
  { info: of(`unsubscribe -1 0 0 0 ${flags}`, 'Ends SUBSCRIBE'), run: unsubscribe('channel') },
  { info: of(`punsubscribe -1 0 0 0 ${flags}`, 'Ends PSUBSCRIBE'), run: unsubscribe('pattern') },
  { info: of(`sunsubscribe -1 1 -1 1 ${flags}`, 'Ends SSUBSCRIBE'), run: unsubscribe('sharded') },
  plain(
    of('publish 3 0 0 0 pubsub loading stale fast', 'Sends a message to those who listen'),
    publish(false),
  ),
  plain(
    of('spublish 3 1 1 1 pubsub loading stale fast', 'Sends a message to a shard channel'),
    publish(true),
  ),
  plain(of('pubsub -2 0 0 0', 'Tells of the channels at this node'), pubsub),
]
