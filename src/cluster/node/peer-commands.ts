/**
 * The calls between nodes that have binary arguments. They travel as forwarded commands, unlike the JSON methods of
 * `peer-methods.ts`, but no client can call them. Each name is defined next to the encoding of its arguments.
 *
 * Names and encodings are a protocol between releases. A node that lacks one rejects it with UNKNOWN_COMMAND.
 */
import { stepsByName } from '../../core/commands/transactions/commands.ts'
import { type Archives, readLogsCommand } from './archive/archives.ts'
import type { Call, CallResult } from './ports.ts'
import type { Channels } from './pubsub/channels.ts'
import { deliverCommand } from './pubsub/peer-outbox.ts'
import type { Router } from './router.ts'
import { bundleCommand } from './routing/bundle-codec.ts'
import { noticeCommand, placedCommand, recordedCommand } from './transactions/finisher.ts'

type Handler = (call: Call) => Promise<CallResult>

export function peerCommands(router: Router, channels: Channels, archives: Archives) {
  const serveStep: Handler = call => router.held.during(() => router.transactions.steps.serve(call))
  const { finisher } = router.transactions
  return new Map<string, Handler>([
    [noticeCommand, call => finisher.serveNotice(call)],
    [placedCommand, call => finisher.servePlaced(call)],
    [recordedCommand, call => finisher.serveRecorded(call)],
    [deliverCommand, call => channels.received(call)],
    [readLogsCommand, call => archives.serve(call)],
    [bundleCommand, call => router.held.during(() => router.shards.serveBundle(call))],
    ...[...stepsByName.keys()].map(name => [name, serveStep] as const),
  ])
}
