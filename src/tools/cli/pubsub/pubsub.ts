/** The subcommands `publish` and `subscribe`. Blocking pops go through `run`. */

import { messageJson, type PublishedMessage } from '../../../base/api/json/message.ts'
import { clusterSubcommand } from '../core/connection.ts'
import { maxOf, printEach } from '../core/listen.ts'
import { countText, isJson, printJson, printResult, quoted } from '../core/print.ts'
import { UsageError } from '../core/shell.ts'

export const publishSubcommand = clusterSubcommand({
  path: ['publish'],
  summary: 'Send a message to the current subscribers of a channel',
  group: 'data',
  isWrite: true,
  positionals: [
    { name: 'channel', kind: 'required', describe: 'The name of the channel' },
    { name: 'message', kind: 'required', describe: 'The text to send' },
  ],
  examples: [['publish news hello', 'prints how many subscribers received it']],
  notes: 'Messages are not stored. Use "produce" for records that must not be lost.',
  async run(nodes, input, shell) {
    const [channel, message] = input.positionals
    const receivers = await (await nodes.client()).publish(channel!, message!)
    printResult(input, shell, { receivers }, `received by ${countText(receivers, 'subscriber')}`)
  },
})

export const subscribeSubcommand = clusterSubcommand({
  path: ['subscribe'],
  whenOutputCloses: () => 'stop',
  maySucceedAfterSignal: ({ options }) => options.max === undefined,
  summary: 'Print the messages that are published to channels',
  group: 'data',
  positionals: [{ name: 'channels', kind: 'many', describe: 'One or more channels' }],
  options: {
    pattern: {
      kind: 'boolean',
      alias: 'p',
      describe: 'Treat the arguments as glob patterns',
      elsewhere: ['match'],
    },
    max: { kind: 'text', describe: 'Exit after this many messages', elsewhere: ['limit', 'count'] },
  },
  examples: [
    ['subscribe news alerts', 'prints the channel and the message, until Ctrl-C'],
    ["subscribe --pattern 'news.*' -o json", 'one JSON object per line'],
  ],
  notes:
    'If its node fails, the subscription moves to another node. Messages that are published in between are lost.',
  async run(nodes, input, shell) {
    const { positionals, options } = input
    const { stdout, stderr, signal } = shell
    if (positionals.length === 0) throw new UsageError(['at least one channel is required'])
    const max = maxOf(input)
    const client = await nodes.listening()
    const onReconnect = () => stderr.write('subscribed again after a failure; messages may have been lost\n')
    const subscription = client[options.pattern === true ? 'psubscribe' : 'subscribe'](positionals, {
      onReconnect,
    })
    const print = (each: PublishedMessage) => {
      if (isJson(input)) printJson(stdout, messageJson(each))
      else stdout.write(`${quoted(each.channel)} ${quoted(each.message)}\n`)
    }
    await printEach(subscription, max, shell, print, () => {
      if (!signal.aborted) stderr.write('subscribed; waiting for messages\n')
    })
  },
})
