/**
 * A view of the node that records one caller's flushes and changes of streams and groups in the event log, whichever protocol
 * they come from. It lies beneath the access rules, so it sees only the calls that they allow.
 */
import { toLatin1, toUtf8 } from '../lib/bytes.ts'
import type { NodeService } from '../node/node-service.ts'
import type { Call } from '../node/ports.ts'
import { type Change, recorded } from './operation.ts'
import { overriding } from './overriding.ts'
import { streamChanges } from './stream-changes.ts'

export function attributedService(service: NodeService, actor: string): NodeService {
  return overriding(service, {
    submit: (call, receiver) => service.submit?.(call, receiver) === true,
    execute(call) {
      const change = changeOf(call)
      return change === null ? service.execute(call) : recorded(service, actor, change, service.execute(call))
    },
    streams: overriding(
      service.streams,
      streamChanges(service.streams, ({ event }, run) => recorded(service, actor, event(), run())),
    ),
  })
}

const changingCommands = /^(?:FLUSHALL|FLUSHDB|GROUP\.RESET|GROUP\.DELETE)$/i
/** Spares most calls the pattern. */
const changingNameLengthMin = 'FLUSHDB'.length

function changeOf({ command, args, database = 0, hops, session }: Call): Change | null {
  // A forwarded call is recorded by the node that the client called.
  if (command.length < changingNameLengthMin || hops > 0 || !changingCommands.test(command)) return null
  const name = command.toUpperCase()
  const key =
    session === null ? undefined : `call ${toLatin1(session.id)} ${session.sequence} ${name} ${database}`
  if (name === 'FLUSHALL') return { kind: 'flush', message: 'all databases were flushed', key }
  if (name === 'FLUSHDB') return { kind: 'flush', message: `database ${database} was flushed`, key }
  const group = `the consumer group ${toUtf8(args[0] ?? new Uint8Array())}`
  const message = name === 'GROUP.RESET' ? `the offsets of ${group} were reset` : `${group} was deleted`
  // A group can consume any stream.
  return { kind: 'stream', message, stream: '*', key }
}
